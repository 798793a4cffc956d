//! The trait through which the ReplicaSet controller handles both ReplicaSets and their
//! predecessor, ReplicationControllers.

use std::borrow::Cow;

use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::api::core::v1::{
    PodTemplateSpec, ReplicationController, ReplicationControllerCondition,
    ReplicationControllerStatus,
};
use quorate_objects::{Selector, Typed};

/// The ReplicaSet annotation with the Deployment's replicas when the set was last scaled. A
/// different value on a set with pods means that a scaling change has not been applied to it yet.
pub(crate) const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";

/// A kind that keeps a number of interchangeable pods running.
pub trait Replicated: Typed {
    /// The name of its controller, for logs.
    const CONTROLLER: &'static str;

    /// `spec.replicas`, 1 when missing.
    fn replicas(&self) -> i32;

    fn min_ready_seconds(&self) -> Option<i32>;

    fn template(&self) -> Option<&PodTemplateSpec>;

    /// `spec.selector`; `None` if it is invalid.
    fn selector(&self) -> Option<Selector>;

    /// The status, in the form of a ReplicaSet's.
    fn status(&self) -> Option<Cow<'_, ReplicaSetStatus>>;

    fn set_status(&mut self, status: ReplicaSetStatus);
}

impl Replicated for ReplicaSet {
    const CONTROLLER: &'static str = "replicaset";

    fn replicas(&self) -> i32 {
        self.spec.replicas.unwrap_or(1).max(0)
    }

    fn min_ready_seconds(&self) -> Option<i32> {
        self.spec.min_ready_seconds
    }

    fn template(&self) -> Option<&PodTemplateSpec> {
        self.spec.template.as_ref()
    }

    fn selector(&self) -> Option<Selector> {
        Selector::from_label_selector(&self.spec.selector).ok()
    }

    fn status(&self) -> Option<Cow<'_, ReplicaSetStatus>> {
        self.status.as_ref().map(Cow::Borrowed)
    }

    fn set_status(&mut self, status: ReplicaSetStatus) {
        self.status = Some(status);
    }
}

impl Replicated for ReplicationController {
    const CONTROLLER: &'static str = "replicationcontroller";

    fn replicas(&self) -> i32 {
        self.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1).max(0)
    }

    fn min_ready_seconds(&self) -> Option<i32> {
        self.spec.as_ref()?.min_ready_seconds
    }

    fn template(&self) -> Option<&PodTemplateSpec> {
        self.spec.as_ref()?.template.as_ref()
    }

    fn selector(&self) -> Option<Selector> {
        // An empty map matches nothing, so every new pod would be released and created again.
        let labels = self.spec.as_ref()?.selector.as_ref()?;
        (!labels.is_empty()).then(|| Selector::from_map(labels))
    }

    fn status(&self) -> Option<Cow<'_, ReplicaSetStatus>> {
        let status = self.status.clone()?;
        let condition = |one: ReplicationControllerCondition| ReplicaSetCondition {
            type_: Some(one.type_),
            status: Some(one.status),
            reason: one.reason,
            message: one.message,
            last_transition_time: one.last_transition_time,
        };
        Some(Cow::Owned(ReplicaSetStatus {
            replicas: status.replicas,
            fully_labeled_replicas: status.fully_labeled_replicas,
            ready_replicas: status.ready_replicas,
            available_replicas: status.available_replicas,
            terminating_replicas: None,
            observed_generation: status.observed_generation,
            conditions: status.conditions.map(|all| all.into_iter().map(condition).collect()),
        }))
    }

    fn set_status(&mut self, status: ReplicaSetStatus) {
        let condition = |one: ReplicaSetCondition| ReplicationControllerCondition {
            type_: one.type_.unwrap_or_default(),
            status: one.status.unwrap_or_default(),
            reason: one.reason,
            message: one.message,
            last_transition_time: one.last_transition_time,
        };
        self.status = Some(ReplicationControllerStatus {
            replicas: status.replicas,
            fully_labeled_replicas: status.fully_labeled_replicas,
            ready_replicas: status.ready_replicas,
            available_replicas: status.available_replicas,
            observed_generation: status.observed_generation,
            conditions: status.conditions.map(|all| all.into_iter().map(condition).collect()),
        });
    }
}

#[cfg(test)]
#[path = "replicated_test.rs"]
mod tests;
