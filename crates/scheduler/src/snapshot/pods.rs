//! Pod records of the snapshot: a pod's key, its equivalence class and the node it is assigned to.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use super::ClusterSnapshot;
use super::topology::ClassId;
use crate::requirements::PodRequirements;

/// Identifies a pod. The UID distinguishes it from a later pod with the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PodKey {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

impl PodKey {
    #[must_use]
    pub fn of(object: &Pod) -> Self {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        Self {
            namespace: text(&object.metadata.namespace),
            name: text(&object.metadata.name),
            uid: text(&object.metadata.uid),
        }
    }
}

pub(crate) type PodId = u32;

/// An equivalence class, shared by all pods with identical requirements. Holding it keeps its entry
/// in the snapshot alive.
#[derive(Clone, Debug)]
pub struct Class {
    pub(super) id: ClassId,
    pub(super) needs: Arc<PodRequirements>,
}

impl Class {
    /// The requirements that the class's pods share.
    #[must_use]
    pub fn needs(&self) -> &PodRequirements {
        &self.needs
    }

    /// Unique among live classes; reused afterwards.
    pub(crate) fn id(&self) -> ClassId {
        self.id
    }
}

impl PartialEq for Class {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.needs, &other.needs)
    }
}

/// A pod that is bound to a node or assumed on it.
#[derive(Clone, Debug)]
pub(crate) struct AssignedPod {
    pub key: PodKey,
    pub slot: usize,
    pub class: Class,
    /// The watch cache has not confirmed the binding yet.
    pub assumed: bool,
    pub deleting: bool,
    /// Start time, or else creation time, in Unix seconds.
    pub since: i64,
    /// Hash of the UID, for tie-breaking without comparing names.
    pub hash: u64,
    /// Hash of the JSON from which the class was derived, if the status had no part in that.
    pub source: Option<u64>,
}

impl ClusterSnapshot {
    /// Records [`AssignedPod::source`].
    pub(crate) fn set_source(&mut self, key: &PodKey, source: Option<u64>) {
        if let Some(id) = self.by_key.get(key)
            && let Some(placed) = &mut self.pods[*id as usize]
        {
            placed.source = source;
        }
    }
}

/// Computes [`AssignedPod::since`].
pub(super) fn since(object: &Pod) -> i64 {
    let started = object.status.as_ref().and_then(|status| status.start_time.as_ref());
    let time = started.or(object.metadata.creation_timestamp.as_ref());
    time.map_or(i64::MAX, |time| time.0.as_second())
}
