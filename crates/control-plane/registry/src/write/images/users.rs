//! The query for what still uses a pushed image.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::pushed_image::{Catalog, Digest, references};
use quorate_objects::{kinds, pod};
use serde_json::Value;

use crate::cache::Cache;

/// Names what would lose its image if the catalog `before` became `after`.
#[must_use]
pub fn image_users(cache: &Cache, before: &Catalog, after: &Catalog) -> Option<String> {
    let is_lost = |image: &str| after.resolve_all(image).len() < before.resolve_all(image).len();
    let parents = after.images.iter().filter(|image| {
        !image.variants.is_empty()
            && after.variants_of(image).len() < before.variants_of(image).len()
    });
    let mut all = Vec::from_iter(parents.map(|image| format!("image {:?}", image.name)));
    all.extend(users(cache, &before.namespace, is_lost));
    match all.split_first()? {
        (only, []) => Some(only.clone()),
        (first, others) => Some(format!("{first} and {} more", others.len())),
    }
}

/// The images that a pod or a workload may still start.
#[must_use]
pub fn images_in_use(cache: &Cache, catalog: &Catalog) -> BTreeSet<Digest> {
    let mut used = BTreeSet::new();
    users(cache, &catalog.namespace, |name| {
        used.extend(catalog.resolve_all(name).into_iter().map(|image| image.digest.clone()));
        false
    });
    used
}

/// The pods of a namespace that may still start a container.
fn live_pods(cache: &Cache, namespace: &str) -> Vec<Arc<Pod>> {
    let pods = cache.list(&kinds::POD, Some(namespace));
    let pods = pods.iter().filter_map(|object| object.typed::<Pod>().ok());
    pods.filter(|one| !pod::is_terminal(one)).collect()
}

/// The pods and workloads that may still start a container of an image for which `matches` holds,
/// each as `KIND "NAME"`. A workload counts without pods too, because it may be stopped or scheduled.
fn users(cache: &Cache, namespace: &str, mut matches: impl FnMut(&str) -> bool) -> Vec<String> {
    let mut users = Vec::new();
    for pod in live_pods(cache, namespace) {
        if references(&pod).any(&mut matches) {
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
        if !is_history && future_images(&workload).any(&mut matches) {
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
