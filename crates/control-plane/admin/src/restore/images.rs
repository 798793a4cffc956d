//! Restore rule for pushed images. Catalogs do not roll back, but they regain the images and tags
//! that restored pods and workloads name. The leader then finds the layers, on a node or in a backup.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_objects::pushed_image::{CATALOG_NAMESPACE, Catalog, Image, catalog_name};
use quorate_registry::AHEAD_OF_IMAGES;
use serde_json::Value;

use super::draft::{Draft, items, object};
use super::merge::{set, text};
use super::scope::{self, NAMESPACES, PODS, WORKLOADS};

pub(super) fn bring_back(draft: &mut Draft<'_>) {
    let mut named = BTreeMap::<String, BTreeSet<String>>::new();
    for key in WORKLOADS.into_iter().chain([PODS]).flat_map(|kind| draft.selected_of(kind)) {
        let Some(namespace) = scope::namespace(&key) else { continue };
        if draft.saved.contains_key(&catalog_key(namespace))
            && let Some(user) = draft.get(&key)
        {
            named.entry(namespace.to_owned()).or_default().extend(references(&user));
        }
    }
    for (namespace, names) in named {
        if let Some(map) = completed(draft, &namespace, &names) {
            let key = catalog_key(&namespace);
            draft.put(&key, &map);
            draft.selected.insert(key);
        }
    }
}

fn catalog_key(namespace: &str) -> Bytes {
    scope::key("configmaps", &format!("{CATALOG_NAMESPACE}/{}", catalog_name(namespace))).into()
}

fn references(user: &Value) -> Vec<String> {
    let spec = user.pointer("/spec/jobTemplate/spec").unwrap_or(&user["spec"]);
    let pod = spec.pointer("/template/spec").unwrap_or(spec);
    let containers = items(&pod["initContainers"]).iter().chain(items(&pod["containers"]));
    containers.map(|container| text(&container["image"]).to_owned()).collect()
}

fn read(map: &Value) -> Option<Catalog> {
    Catalog::from_config_map(&serde_json::from_value(map.clone()).ok()?).ok()
}

/// The catalog's ConfigMap with the `names` that it lacks. `None` if it lacks none, or is damaged.
fn completed(draft: &Draft<'_>, namespace: &str, names: &BTreeSet<String>) -> Option<Value> {
    let key = catalog_key(namespace);
    let owner = draft.get(scope::key(NAMESPACES, namespace).as_bytes())?;
    let uid = text(&owner["metadata"]["uid"]);
    let mut map = object(draft.saved, &key)?;
    let saved = read(&map)?;
    let mut before = Catalog { namespace: namespace.into(), scope: uid.into(), images: Vec::new() };
    if let Some(now) = draft.now(&key) {
        let present = read(&now)?;
        if present.scope == uid {
            before = present;
        }
        map = now;
    }
    let mut catalog = before.clone();
    let lost = names.iter().filter(|name| before.resolve(name).is_none());
    let present = names.iter().filter_map(|name| before.resolve(name));
    let variants = present.flat_map(|image| saved.variants_of(image));
    let variants = variants.filter(|one| before.images.iter().all(|it| it.digest != one.digest));
    for image in lost.flat_map(|name| saved.resolve_all(name)).chain(variants) {
        // A tag that has moved stays where it is.
        let is_free = |tag: &&String| before.resolve(tag).is_none();
        let tags: BTreeSet<String> = image.tags.iter().filter(is_free).cloned().collect();
        match catalog.images.iter().position(|known| known.digest == image.digest) {
            Some(at) => catalog.images[at].tags.extend(tags),
            None => catalog.images.push(Image { tags, ..image.clone() }),
        }
    }
    let mut new = catalog.to_config_map();
    new["data"][AHEAD_OF_IMAGES] = "true".into();
    set(&mut map, "", "data", new["data"].take());
    set(&mut map, "/metadata", "ownerReferences", new["metadata"]["ownerReferences"].take());
    (catalog != before).then_some(map)
}

#[cfg(test)]
mod tests {
    use quorate_objects::pushed_image::Digest;
    use serde_json::json;

    use super::super::selection::Selection;
    use super::super::testing::{self, Cluster, with_spec};
    use super::*;

    const PATH: &str = "configmaps/kube-system/quorate-images.a";

    fn catalog(uid: &str, images: &[(u8, &str)]) -> Value {
        let image = |(number, tag): &(u8, &str)| Image {
            digest: Digest::from_hash(&[*number; 32]),
            name: (*tag).to_owned(),
            tags: [(*tag).to_owned()].into(),
            bytes: 1,
            architecture: "amd64".into(),
            pushed: 0,
            variants: BTreeSet::new(),
            nodes: BTreeSet::new(),
        };
        let images = images.iter().map(image).collect();
        let mut map = Catalog { namespace: "a".into(), scope: uid.into(), images }.to_config_map();
        map["metadata"]["uid"] = "catalog".into();
        map
    }

    /// A cluster that has lost the namespace `a`, and a snapshot that has it.
    async fn after_deletion() -> (Cluster, Vec<Bytes>) {
        let cluster = Cluster::new().await;
        let pod = json!({"containers": [{"image": "db:1"}, {"image": "web:1"}]});
        let deployment = with_spec("d", json!({"template": {"spec": pod}}));
        cluster.put("deployments.apps/a/web", deployment).await;
        cluster.put(PATH, catalog("a", &[(1, "db:1"), (2, "web:1"), (3, "unused:1")])).await;
        let file = cluster.save();
        cluster.delete_all(["deployments.apps/a/web", PATH, "namespaces/a"]).await;
        (cluster, file)
    }

    #[tokio::test]
    async fn deleted_namespace_regains_its_images() {
        for selection in [Selection::Cluster, Selection::Namespace("a".into())] {
            let (cluster, file) = after_deletion().await;
            cluster.restore_only(&file, selection).await.unwrap();
            let wanted = catalog("a", &[(1, "db:1"), (2, "web:1")]);
            assert_eq!(read(&cluster.get(PATH).await).unwrap(), read(&wanted).unwrap());
        }
    }

    #[tokio::test]
    async fn image_regains_its_variant() {
        let (cluster, file) = after_deletion().await;
        cluster.restore(&file).await.unwrap();
        let put = async |images: &Catalog| {
            let mut map = cluster.get(PATH).await;
            map["data"] = images.to_config_map()["data"].take();
            cluster.put(PATH, map).await;
        };
        let mut whole = read(&catalog("a", &[(1, "web:1"), (2, "web:1-arm64")])).unwrap();
        whole.images[0].variants = [whole.images[1].digest.clone()].into();
        put(&whole).await;
        let file = cluster.save();
        put(&Catalog { images: whole.images[..1].to_vec(), ..whole.clone() }).await;
        cluster.restore(&file).await.unwrap();
        assert_eq!(read(&cluster.get(PATH).await).unwrap(), whole);
    }

    #[tokio::test]
    async fn recreated_namespace_keeps_its_tags() {
        let (cluster, file) = after_deletion().await;
        cluster.put("namespaces/a", testing::object("new")).await;
        cluster.put(PATH, catalog("new", &[(4, "web:1")])).await;
        cluster.restore(&file).await.unwrap();
        let wanted = catalog("new", &[(4, "web:1"), (1, "db:1")]);
        assert_eq!(read(&cluster.get(PATH).await).unwrap(), read(&wanted).unwrap());
    }
}
