//! What the engine needs from a cluster, and what it has read from it.

use std::collections::BTreeMap;

use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::own::release::Service;
use serde_json::Value;

use crate::health::Health;
use crate::object::{FILE_KINDS, VOLUME, is_workload, key, kind, owner, reference};

/// What health is judged from. The workloads come first, so the rest is at least as new as the
/// status that they report.
const HEALTH_KINDS: [&str; 8] = [
    "Deployment",
    "DaemonSet",
    "Job",
    "ReplicaSet",
    "ControllerRevision",
    "Pod",
    "Service",
    VOLUME,
];
pub(crate) const TRAFFIC_KINDS: [&str; 2] = ["Ingress", "NetworkPolicy"];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It may have taken effect, and is worth repeating.
    #[error("{0}")]
    Temporary(String),
    /// It would fail again.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    pub(crate) fn during(mut self, verb: &str, object: &Value) -> Self {
        let (Self::Temporary(cause) | Self::Refused(cause)) = &mut self;
        *cause = format!("failed to {verb} {}: {cause}", reference(object));
        self
    }
}

/// One namespace, as the deploying user. Objects have their `apiVersion` and `kind`, and a read sees
/// all earlier writes.
pub trait Cluster: Sync {
    /// The objects of a kind, such as `Deployment`. `labels` is empty or `KEY=VALUE`.
    fn list(
        &self,
        kind: &str,
        labels: &str,
    ) -> impl Future<Output = Result<Vec<Value>, Error>> + Send;

    /// Creates an object or merges the manifest into it, as `quorate apply` does, and returns it.
    fn apply(&self, manifest: &Value) -> impl Future<Output = Result<Value, Error>> + Send;

    /// Applies a JSON merge patch.
    fn patch(
        &self,
        stored: &Value,
        patch: &Value,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Deletes exactly this object, if it still exists. With `foreground`, it is gone only once its
    /// pods are.
    fn delete(
        &self,
        stored: &Value,
        foreground: bool,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// The newest Warning event about the object with this name, other than a back-off.
    fn last_warning(&self, name: &str) -> impl Future<Output = Option<String>> + Send;

    /// The end of a pod's log, if it can be read soon.
    fn last_lines(&self, pod: &Value) -> impl Future<Output = Option<String>> + Send;
}

/// All of a project's objects, and the namespace's other PVCs.
///
/// # Errors
/// If a kind cannot be listed.
pub async fn read(cluster: &impl Cluster, project: &str) -> Result<Vec<Value>, Error> {
    let kinds = [&HEALTH_KINDS[..], &TRAFFIC_KINDS[..], &FILE_KINDS[..]].concat();
    read_kinds(cluster, project, &kinds).await
}

pub(crate) async fn read_kinds(
    cluster: &impl Cluster,
    project: &str,
    kinds: &[&str],
) -> Result<Vec<Value>, Error> {
    let (labels, mut objects) = (format!("{PROJECT_LABEL}={project}"), Vec::new());
    for &kind in kinds {
        // An external PVC has no label.
        objects
            .extend(cluster.list(kind, if kind == VOLUME { "" } else { labels.as_str() }).await?);
    }
    Ok(objects)
}

/// Stored objects by service, so that a round's cost grows linearly with the project.
#[derive(Default)]
pub(crate) struct Live {
    by_service: BTreeMap<String, Vec<Value>>,
    pub claims: Vec<Value>,
}

impl Live {
    pub fn new(objects: Vec<Value>) -> Self {
        let mut live = Self::default();
        for object in objects {
            if kind(&object) == VOLUME {
                live.claims.push(object);
            } else {
                live.by_service.entry(owner(&object).to_owned()).or_default().push(object);
            }
        }
        live
    }

    /// Reads what health is judged from, and `more` kinds.
    pub async fn read(cluster: &impl Cluster, project: &str, more: &[&str]) -> Result<Self, Error> {
        let kinds = [&HEALTH_KINDS[..], more].concat();
        Ok(Self::new(read_kinds(cluster, project, &kinds).await?))
    }

    /// The objects with this service label, except PVCs.
    pub fn of(&self, service: &str) -> &[Value] {
        self.by_service.get(service).map_or(&[], Vec::as_slice)
    }

    /// The stored form of a manifest.
    pub fn find(&self, manifest: &Value) -> Option<&Value> {
        let is_claim = kind(manifest) == VOLUME;
        let among = if is_claim { self.claims.as_slice() } else { self.of(owner(manifest)) };
        among.iter().find(|object| key(object) == key(manifest))
    }

    pub fn workloads(&self) -> impl Iterator<Item = &Value> {
        self.by_service.values().flatten().filter(|object| is_workload(object))
    }

    pub fn health(&self, service: &Service) -> Health<'_> {
        Health::of(service, self.of(service.label()), &self.claims)
    }
}
