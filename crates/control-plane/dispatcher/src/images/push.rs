//! Handler of `Images.Push`: receives the layers that no node has, completes the image on two
//! nodes, and only then records it in the catalog.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_objects::pushed_image::{
    Blob, COPIES, Catalog, Config, Digest, Image, MAX_IMAGE_BYTES, MAX_VARIANTS,
};
use quorate_objects::{image_name, time};
use quorate_proto::v1;
use quorate_proto::v1::push_image_request::Message as FromClient;
use quorate_proto::v1::push_image_response::Message as ToClient;
use quorate_registry::{Cache, Consistency, Origin};
use quorate_serve::error::{bad_request, registry_status, status, unavailable};
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use super::node_store::{Chunks, IDLE_TIMEOUT};
use super::nodes::Nodes;
use super::transfer::{Replica, Transfer, digest_of};
use super::{Relay, catalogs};

/// Limit on a namespace's tags and untagged images, which keeps its catalog small.
const MAX_ENTRIES: usize = 200;
/// Limit on the images of all namespaces, which the leader checks every few seconds.
const MAX_CLUSTER_IMAGES: usize = 5000;
const MAX_NAME_BYTES: usize = 400;

type Responses = mpsc::Sender<Result<v1::PushImageResponse, Status>>;

pub(super) async fn run(
    relay: &Relay,
    start: v1::PushImageStart,
    mut requests: Streaming<v1::PushImageRequest>,
    responses: Responses,
) -> Result<v1::PushImageResponse, Status> {
    let (config, mut image) = validate(&start)?;
    let registry = &relay.shared.registry;
    registry.sync_cache(Consistency::Linearizable).await.map_err(registry_status)?;
    let cache = registry.cache();
    let (catalog, _) = catalogs::get_or_empty(cache, &start.namespace)?;
    let nodes = Nodes::of(cache);
    let is_variant = start.name.contains('@');
    let mut warnings = if is_variant && config.os == "linux" {
        Vec::new()
    } else {
        nodes.check_platform(&config, &catalog.variants_of(&image))?
    };
    // A dry run, to refuse before the upload.
    add(cache, &mut catalog.clone(), image.clone(), is_variant)?;

    let blobs = config.blobs(&image.digest);
    let transfer = Transfer { relay, scope: &catalog.scope, blobs, bytes: start.size_bytes };
    let candidates = nodes.candidates(&catalog);
    let copies = candidates.len().min(COPIES);
    let mut replicas = transfer.survey(&candidates).await;
    if replicas.len() < copies.max(1) {
        return Err(unavailable("too few nodes respond to store the image; see `quorate status`"));
    }
    upload(&transfer, &mut replicas, &start.config, &mut requests, &responses).await?;
    image.nodes = transfer.spread(&mut replicas, copies, &nodes).await?;
    let complete = replicas.iter().find(|replica| image.nodes.contains(&replica.node));
    image.bytes = complete.map_or(0, Replica::bytes);
    if image.bytes > MAX_IMAGE_BYTES {
        return Err(too_large());
    }

    let record = |current: &mut Catalog| {
        if current.scope != catalog.scope {
            return Err(unavailable("the namespace was recreated during the push"));
        }
        add(cache, current, image.clone(), is_variant)
    };
    catalogs::update(registry, &start.namespace, Origin::AnyMaster, record).await?;
    let Image { name, digest, nodes: holders, .. } = image;
    tracing::info!(namespace = start.namespace, name, %digest, ?holders, "stored image");
    if copies < nodes.wanted_copies() {
        warnings
            .push("only one node is Ready; the image gets a second copy when another is".into());
    }
    let (reference, nodes) = (format!("{name}@{digest}"), holders.into_iter().collect());
    let done = v1::PushedImage { reference, nodes, warnings };
    Ok(v1::PushImageResponse { message: Some(ToClient::Done(done)) })
}

/// The image's configuration, and its record as far as it is known before the transfer. The name
/// of a variant ends with its digest.
fn validate(start: &v1::PushImageStart) -> Result<(Config, Image), Status> {
    let digest = digest_of(&start.config);
    let suffix = format!("@{digest}");
    let name = start.name.strip_suffix(suffix.as_str()).unwrap_or(start.name.as_str());
    if name.len() > MAX_NAME_BYTES {
        return Err(bad_request(format!("the image name exceeds {MAX_NAME_BYTES} bytes")));
    }
    let checked =
        if name.contains('@') { Err("push a tag, not a digest") } else { image_name::check(name) };
    checked.map_err(|problem| bad_request(format!("invalid image name {name:?}: {problem}")))?;
    if start.size_bytes > MAX_IMAGE_BYTES {
        return Err(too_large());
    }
    let config = Config::parse(&start.config).map_err(|error| bad_request(error.to_string()))?;
    if config.variants.len() > MAX_VARIANTS {
        return Err(bad_request(format!("the image has more than {MAX_VARIANTS} variants")));
    }
    let image = Image {
        digest,
        name: image_name::tagged(name),
        tags: BTreeSet::new(),
        bytes: 0,
        architecture: config.architecture.clone(),
        pushed: time::timestamp().as_second(),
        nodes: BTreeSet::new(),
        variants: config.variants.clone(),
    };
    Ok((config, image))
}

fn too_large() -> Status {
    bad_request(format!("the image exceeds {} GiB; use a registry for it", MAX_IMAGE_BYTES >> 30))
}

/// Sends the blobs that no replica has to the first one.
async fn upload(
    transfer: &Transfer<'_>,
    replicas: &mut [Replica],
    config: &Bytes,
    requests: &mut Streaming<v1::PushImageRequest>,
    responses: &Responses,
) -> Result<(), Status> {
    let is_missing = |blob: &&Blob| replicas.iter().all(|one| !one.blobs.contains_key(*blob));
    let missing: Vec<&Blob> = transfer.blobs.iter().filter(is_missing).collect();
    let layers = missing.iter().filter(|blob| matches!(blob, Blob::Layer(_)));
    let digests = layers.map(|layer| layer.digest().to_string()).collect();
    let message = Some(ToClient::Missing(v1::MissingLayers { digests }));
    // If the client has gone, the call is about to be dropped.
    let _ = responses.send(Ok(v1::PushImageResponse { message })).await;
    let Some(target) = replicas.first_mut() else { return Ok(()) };
    for blob in missing {
        let chunks = match blob {
            Blob::Config(_) => futures::stream::iter([Ok(config.clone())]).boxed(),
            Blob::Layer(_) => layer_chunks(requests),
        };
        Box::pin(transfer.write(target, blob, chunks)).await?;
        if target.bytes() > MAX_IMAGE_BYTES {
            return Err(too_large());
        }
    }
    Ok(())
}

/// The client's data up to the end of the current layer.
fn layer_chunks(requests: &mut Streaming<v1::PushImageRequest>) -> Chunks<'_> {
    let chunks = futures::stream::try_unfold(requests, |requests| async move {
        let next = tokio::time::timeout(IDLE_TIMEOUT, requests.message()).await;
        let next = next.map_err(|_| unavailable("timed out waiting for the client's data"))??;
        match next.and_then(|request| request.message) {
            Some(FromClient::Data(data)) => Ok(Some((data, requests))),
            Some(FromClient::End(_)) => Ok(None),
            _ => Err(bad_request("expected the data or the end of a layer")),
        }
    });
    chunks.boxed()
}

/// Adds the image to the catalog, within the limits.
fn add(cache: &Cache, catalog: &mut Catalog, image: Image, is_variant: bool) -> Result<(), Status> {
    if catalog.variants_of(&image).len() < image.variants.len() {
        let text =
            "the namespace lacks a variant of the image; push all of its architectures again";
        return Err(status(Code::FailedPrecondition, "MissingVariant", text));
    }
    let before = catalog.images.len();
    if is_variant {
        catalog.insert_untagged(image);
    } else {
        catalog.insert(image);
    }
    if catalog.entries() > MAX_ENTRIES {
        // Prefer the images that nothing names to those that only a rollback would need.
        drop_untagged(catalog, &catalogs::named_anywhere(cache, &catalog.namespace));
        drop_untagged(catalog, &catalogs::named_by_pods(cache, &catalog.namespace));
    }
    let total = || catalogs::all(cache).readable.iter().map(|one| one.images.len()).sum::<usize>();
    let full = if catalog.entries() > MAX_ENTRIES {
        format!("namespace {:?} has {MAX_ENTRIES} tags and images in use", catalog.namespace)
    } else if catalog.images.len() > before && total() >= MAX_CLUSTER_IMAGES {
        format!("the cluster has {MAX_CLUSTER_IMAGES} images")
    } else {
        return Ok(());
    };
    let text = format!("{full}, which is the limit; remove some with `quorate image rm`");
    Err(status(Code::FailedPrecondition, "TooManyImages", text))
}

/// Removes the oldest untagged images that are not `needed`, until the catalog is within its limit.
/// Variants and the newest image stay.
fn drop_untagged(catalog: &mut Catalog, needed: &BTreeSet<Digest>) {
    let mut kept = catalog.variants();
    kept.extend(needed.iter().cloned());
    kept.extend(catalog.images.last().map(|image| image.digest.clone()));
    let mut excess = catalog.entries().saturating_sub(MAX_ENTRIES);
    catalog.images.retain(|image| {
        let is_dropped = excess > 0 && image.tags.is_empty() && !kept.contains(&image.digest);
        excess -= usize::from(is_dropped);
        !is_dropped
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(name: &str) -> v1::PushImageStart {
        let config = Bytes::from_static(br#"{"architecture":"amd64","os":"linux","rootfs":{}}"#);
        v1::PushImageStart { name: name.into(), config, ..Default::default() }
    }

    #[test]
    fn refuses_bad_names_and_sizes() {
        assert_eq!(validate(&start("docker.io/library/web")).unwrap().1.name, "web:latest");
        let variant = format!("web:1@{}", digest_of(&start("").config));
        assert_eq!(validate(&start(&variant)).unwrap().1.name, "web:1");
        let pinned = format!("web@{}", digest_of(b""));
        let large = v1::PushImageStart { size_bytes: MAX_IMAGE_BYTES + 1, ..start("web") };
        let broken = v1::PushImageStart { config: Bytes::new(), ..start("web") };
        for bad in [start("Web"), start(""), start(&pinned), large, broken] {
            assert_eq!(validate(&bad).unwrap_err().code(), Code::InvalidArgument, "{bad:?}");
        }
    }

    #[test]
    fn full_catalog_drops_oldest_unneeded_image() {
        let digest = |number: usize| digest_of(&number.to_be_bytes());
        let template = validate(&start("web")).unwrap().1;
        let mut catalog = Catalog { namespace: "a".into(), scope: "u".into(), images: Vec::new() };
        for number in 0..=MAX_ENTRIES {
            catalog.insert(Image { digest: digest(number), ..template.clone() });
        }
        drop_untagged(&mut catalog, &BTreeSet::from([digest(0)]));
        assert_eq!(catalog.entries(), MAX_ENTRIES);
        assert_eq!(
            [&catalog.images[0].digest, &catalog.images[1].digest],
            [&digest(0), &digest(2)]
        );
    }
}
