//! ControllerRevision history: records the pod templates of StatefulSets and DaemonSets.
//!
//! A revision's data is a patch that restores the template. It uses Kubernetes' format because
//! clients apply it unchanged for `rollout undo`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use quorate_objects::{Typed, kinds, pod};
use serde_json::{Value, json};

use crate::framework::{Context, ControllerError};
use crate::workloads::template::{is_same, template_hash};

/// The label of pods and revisions that names the revision.
pub(crate) const HASH_LABEL: &str = "controller-revision-hash";
/// Maximum number of names that are tried for one revision.
const MAX_HASH_COLLISIONS: i32 = 100;

/// The revisions of one owner.
pub(crate) struct History {
    /// Sorted by revision number. The current template's revision is last.
    pub all: Vec<Arc<ControllerRevision>>,
    /// The revision of the current template.
    pub update: Arc<ControllerRevision>,
}

impl History {
    pub fn find(&self, name: &str) -> Option<&Arc<ControllerRevision>> {
        self.all.iter().find(|revision| revision.metadata.name.as_deref() == Some(name))
    }
}

pub(crate) fn name(revision: &ControllerRevision) -> &str {
    revision.metadata.name.as_deref().unwrap_or_default()
}

/// The pod's `controller-revision-hash` label, or an empty string.
pub(crate) fn hash_of(object: &Pod) -> &str {
    let labels = object.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get(HASH_LABEL)).map(String::as_str).unwrap_or_default()
}

/// The pod template stored in a revision.
pub(crate) fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let template = revision.data.0.pointer("/spec/template")?;
    let mut template = template.clone();
    template.as_object_mut()?.remove("$patch");
    serde_json::from_str(&template.to_string()).ok()
}

fn data_of(template: &PodTemplateSpec) -> Result<Value, ControllerError> {
    let text = serde_json::to_vec(&crate::workloads::template::bare(template))?;
    let mut value: Value = serde_json::from_slice(&text)?;
    value["$patch"] = json!("replace");
    Ok(json!({"spec": {"template": value}}))
}

/// Ensures that the current template has a ControllerRevision with the highest number. A new
/// revision gets `labels`.
///
/// # Errors
/// If a write fails.
pub(crate) async fn sync<T: Typed>(
    context: &Context,
    owner: &T,
    template: &PodTemplateSpec,
    labels: &BTreeMap<String, String>,
) -> Result<History, ControllerError> {
    let mut all = context.owned::<ControllerRevision>(owner.metadata());
    if all.is_empty() {
        all = adopt(context, owner, labels).await?;
    }
    all.sort_by_key(|one| (one.revision.unwrap_or_default(), one.metadata.name.clone()));
    let data = data_of(template)?;
    let highest = all.last().and_then(|last| last.revision).unwrap_or_default();
    let next = highest.saturating_add(1);
    let same = |one: &Arc<ControllerRevision>| {
        one.data.0 == data || template_of(one).is_some_and(|other| is_same(&other, template))
    };
    // If several revisions match, use the latest, which the pods were created from.
    let found = all.iter().rposition(same);
    let update = match found {
        Some(place) if place + 1 == all.len() => Arc::clone(&all[place]),
        Some(place) => {
            // A rollback to an earlier template gets a new revision number.
            let mut renewed = ControllerRevision::clone(&all.remove(place));
            renewed.revision = Some(next);
            let renewed = context.update(&renewed).await?.typed::<ControllerRevision>()?;
            all.push(Arc::clone(&renewed));
            renewed
        }
        None => {
            let new = create(context, owner, template, data, next, labels).await?;
            all.push(Arc::clone(&new));
            new
        }
    };
    Ok(History { all, update })
}

/// Adopts the revisions that an earlier owner of the same name orphaned, latest first. Its pods
/// carry their names, and would otherwise all be replaced.
async fn adopt<T: Typed>(
    context: &Context,
    owner: &T,
    labels: &BTreeMap<String, String>,
) -> Result<Vec<Arc<ControllerRevision>>, ControllerError> {
    let meta = owner.metadata();
    let owner_name = meta.name.as_deref().unwrap_or_default();
    let mut orphans = context.list::<ControllerRevision>(meta.namespace.as_deref());
    orphans.retain(|one| {
        let Some(present) = &one.metadata.labels else { return false };
        let hash = present.get(HASH_LABEL);
        pod::controller_of(&one.metadata).is_none()
            && one.metadata.deletion_timestamp.is_none()
            && hash.is_some_and(|hash| name(one) == format!("{owner_name}-{hash}"))
            && labels.iter().all(|(key, value)| present.get(key) == Some(value))
    });
    orphans.sort_by_key(|one| Reverse(one.revision));
    let mut all = Vec::new();
    for orphan in orphans {
        context.check_can_adopt(owner)?;
        let mut adopted = ControllerRevision::clone(&orphan);
        let owners = adopted.metadata.owner_references.get_or_insert_default();
        owners.push(pod::controller_reference(owner));
        all.push(context.update(&adopted).await?.typed::<ControllerRevision>()?);
    }
    Ok(all)
}

async fn create<T: Typed>(
    context: &Context,
    owner: &T,
    template: &PodTemplateSpec,
    data: Value,
    number: i64,
    labels: &BTreeMap<String, String>,
) -> Result<Arc<ControllerRevision>, ControllerError> {
    let meta = owner.metadata();
    for collisions in 0..MAX_HASH_COLLISIONS {
        let hash = template_hash(template, collisions);
        let mut labels = labels.clone();
        labels.insert(HASH_LABEL.to_owned(), hash.clone());
        let new = ControllerRevision {
            data: RawExtension(data.clone()),
            metadata: ObjectMeta {
                name: Some(format!("{}-{hash}", meta.name.as_deref().unwrap_or_default())),
                namespace: meta.namespace.clone(),
                labels: Some(labels),
                // `rollout history` reads the change cause from the annotations.
                annotations: meta.annotations.clone(),
                owner_references: Some(vec![pod::controller_reference(owner)]),
                ..ObjectMeta::default()
            },
            revision: Some(number),
        };
        match context.create(&new).await {
            Ok(created) => return Ok(created.typed::<ControllerRevision>()?),
            // The name is taken by another template or owner, so try the next hash.
            Err(ControllerError::AlreadyExists(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Err(ControllerError::Other("failed to name ControllerRevision: too many collisions".into()))
}

/// Deletes the oldest revisions beyond `limit`, except those named in `live`.
///
/// # Errors
/// If a deletion fails.
pub(crate) async fn clean_up(
    context: &Context,
    history: &History,
    limit: Option<i32>,
    live: &HashSet<String>,
) -> Result<(), ControllerError> {
    let limit = usize::try_from(limit.unwrap_or(10)).unwrap_or_default();
    let unused: Vec<_> = history.all.iter().filter(|one| !live.contains(name(one))).collect();
    let excess = unused.len().saturating_sub(limit);
    for old in &unused[..excess] {
        context.remove(&kinds::CONTROLLER_REVISION, &old.metadata).await?;
    }
    Ok(())
}
