//! Reads and writes of image catalogs, and the queries for what still uses an image.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use quorate_objects::pushed_image::{
    CATALOG_NAMESPACE, CATALOG_PREFIX, Catalog, Digest, catalog_name, references,
};
use quorate_objects::{Kind, kinds, pod};
use quorate_registry::{Cache, Consistency, Object, Registry, RegistryError, WriteOptions};
use quorate_serve::error::{registry_status, status, unavailable};
use serde_json::Value;
use tonic::{Code, Status};

/// Attempts at a compare-and-swap.
const MAX_ATTEMPTS: usize = 16;

/// The catalogs of all namespaces.
#[derive(Default)]
pub(super) struct All {
    pub readable: Vec<Catalog>,
    /// The scopes whose catalog is damaged.
    pub damaged: Vec<String>,
}

pub(super) fn all(cache: &Cache) -> All {
    let mut all = All::default();
    for stored in cache.list(&kinds::CONFIG_MAP, Some(CATALOG_NAMESPACE)) {
        let name = stored.name().strip_prefix(CATALOG_PREFIX);
        let Some(namespace) = name.and_then(|name| cache.get(&kinds::NAMESPACE, "", name)) else {
            continue;
        };
        match decode(&stored, &namespace) {
            Ok(catalog) => all.readable.extend(catalog),
            Err(_) => all.damaged.push(namespace.uid().to_owned()),
        }
    }
    all
}

/// A namespace's catalog, if it has one.
pub(super) fn get(cache: &Cache, namespace: &str) -> Result<Option<Catalog>, Status> {
    match (stored(cache, namespace), cache.get(&kinds::NAMESPACE, "", namespace)) {
        (Some(stored), Some(namespace)) => decode(&stored, &namespace),
        _ => Ok(None),
    }
}

/// The catalog of a namespace that must exist; an empty one if it has none.
pub(super) fn get_or_empty(cache: &Cache, name: &str) -> Result<Catalog, Status> {
    let namespace = cache.get(&kinds::NAMESPACE, "", name).filter(|found| !found.is_deleting());
    let namespace = namespace.ok_or_else(|| {
        let text = format!("namespace {name:?} does not exist or is being deleted");
        status(Code::NotFound, "NotFound", text)
    })?;
    Ok(get(cache, name)?.unwrap_or_else(|| Catalog {
        namespace: name.to_owned(),
        scope: namespace.uid().to_owned(),
        images: Vec::new(),
    }))
}

fn stored(cache: &Cache, namespace: &str) -> Option<Arc<Object>> {
    cache.get(&kinds::CONFIG_MAP, CATALOG_NAMESPACE, &catalog_name(namespace))
}

/// `None` if the catalog is left over from an earlier namespace of the same name.
fn decode(stored: &Object, namespace: &Object) -> Result<Option<Catalog>, Status> {
    let config_map = stored.typed::<ConfigMap>().map_err(registry_status)?;
    let catalog = Catalog::from_config_map(&config_map).map_err(|_| {
        let text = format!(
            "the image catalog of namespace {:?} is damaged; delete the ConfigMap \
             {CATALOG_NAMESPACE}/{} and push the images again",
            namespace.name(),
            stored.name()
        );
        status(Code::DataLoss, "DamagedCatalog", text)
    })?;
    Ok((catalog.scope == namespace.uid()).then_some(catalog))
}

/// Applies `change` to the current catalog and stores the result, again after a conflict.
pub(super) async fn update(
    registry: &Registry,
    namespace: &str,
    options: WriteOptions,
    change: impl Fn(&mut Catalog) -> Result<(), Status>,
) -> Result<(), Status> {
    let options = WriteOptions { skip_plugins: true, ..options };
    for _ in 0..MAX_ATTEMPTS {
        registry.sync_cache(Consistency::Linearizable).await.map_err(registry_status)?;
        // Read before the content, so that a write in between causes a conflict.
        let revision = stored(registry.cache(), namespace).map(|stored| stored.revision);
        let before = get_or_empty(registry.cache(), namespace)?;
        let mut catalog = before.clone();
        change(&mut catalog)?;
        if catalog == before {
            return Ok(());
        }
        let mut value = catalog.to_config_map();
        let written = match revision {
            Some(revision) => {
                value["metadata"]["resourceVersion"] = revision.to_string().into();
                Box::pin(registry.update(value, &options)).await
            }
            None => Box::pin(registry.create(value, &options)).await,
        };
        match written {
            Ok(_) => return Ok(()),
            Err(
                RegistryError::Conflict { .. }
                | RegistryError::AlreadyExists { .. }
                | RegistryError::NotFound { .. },
            ) => {}
            Err(error) => return Err(registry_status(error)),
        }
    }
    Err(unavailable("the image catalog keeps changing; try again"))
}

/// The pods of a namespace that may still start a container.
fn live_pods(cache: &Cache, namespace: &str) -> Vec<Arc<Pod>> {
    let pods = cache.list(&kinds::POD, Some(namespace));
    let pods = pods.iter().filter_map(|object| object.typed::<Pod>().ok());
    pods.filter(|one| !pod::is_terminal(one)).collect()
}

/// The pods and workloads that may still start a container of an image for which `matches` holds,
/// each as `KIND "NAME"`. A workload counts without pods too, because it may be stopped or scheduled.
pub(super) fn users(cache: &Cache, namespace: &str, matches: impl Fn(&str) -> bool) -> Vec<String> {
    let mut users = Vec::new();
    for pod in live_pods(cache, namespace) {
        if references(&pod).any(&matches) {
            users.push(format!("pod {:?}", pod.metadata.name.as_deref().unwrap_or_default()));
        }
    }
    let kinds = [
        &kinds::CRON_JOB,
        &kinds::DAEMON_SET,
        &kinds::DEPLOYMENT,
        &kinds::JOB,
        &kinds::REPLICA_SET,
        &kinds::REPLICATION_CONTROLLER,
        &kinds::STATEFUL_SET,
    ];
    for object in kinds.into_iter().flat_map(|kind| cache.list(kind, Some(namespace))) {
        // A Deployment's earlier ReplicaSets are only its history.
        let is_history = object.kind.kind == "ReplicaSet"
            && object.meta.owner_references.iter().flatten().any(|it| it.kind == "Deployment");
        let Ok(workload) = serde_json::from_slice::<Value>(&object.json) else { continue };
        if !is_history && future_images(&workload).any(&matches) {
            let name = object.meta.name.as_deref().unwrap_or_default();
            users.push(format!("{} {name:?}", object.kind.kind.to_lowercase()));
        }
    }
    users
}

/// The images in a workload's pod template; none if it is a Job that has finished.
fn future_images(workload: &Value) -> impl Iterator<Item = &str> {
    let mut conditions = workload["status"]["conditions"].as_array().into_iter().flatten();
    let is_finished = conditions
        .any(|it| it["status"] == "True" && (it["type"] == "Complete" || it["type"] == "Failed"));
    let spec = workload.pointer("/spec/jobTemplate/spec").unwrap_or(&workload["spec"]);
    let pod = &spec["template"]["spec"];
    let lists = [&pod["initContainers"], &pod["containers"]].into_iter();
    let containers = lists.filter(move |_| !is_finished).filter_map(Value::as_array).flatten();
    containers.filter_map(|container| container["image"].as_str())
}

/// The digests that a namespace's pods name.
pub(super) fn named_by_pods(cache: &Cache, namespace: &str) -> BTreeSet<Digest> {
    named_by(cache, namespace, &[&kinds::POD])
}

/// The digests that a namespace's pods and pod templates name, including those for rollbacks.
pub(super) fn named_anywhere(cache: &Cache, namespace: &str) -> BTreeSet<Digest> {
    let kinds = [
        &kinds::CONTROLLER_REVISION,
        &kinds::CRON_JOB,
        &kinds::DAEMON_SET,
        &kinds::DEPLOYMENT,
        &kinds::JOB,
        &kinds::POD,
        &kinds::POD_TEMPLATE,
        &kinds::REPLICA_SET,
        &kinds::REPLICATION_CONTROLLER,
        &kinds::STATEFUL_SET,
    ];
    named_by(cache, namespace, &kinds)
}

/// Searches the objects' text, which needs no decoding. A false match only keeps an image longer.
fn named_by(cache: &Cache, namespace: &str, kinds: &[&'static Kind]) -> BTreeSet<Digest> {
    let mut digests = BTreeSet::new();
    for object in kinds.iter().copied().flat_map(|kind| cache.list(kind, Some(namespace))) {
        digests.extend(Digest::all_in(std::str::from_utf8(&object.json).unwrap_or_default()));
    }
    digests
}
