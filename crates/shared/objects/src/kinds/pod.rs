//! Pod kind: defaults, validation and table columns.

mod summary;

use std::collections::HashSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Affinity, Container, NodeAffinity, NodeSelector, Pod, PodCondition, PodSpec, Toleration,
};
use serde::Serialize;
use serde_json::json;

use self::summary::{Summary, readiness_gates};
use crate::domain::pod;
use crate::error::{Errors, FieldError};
use crate::kind::{Typed, kind};
use crate::semantic;
use crate::validation::pod_spec;

/// The reason of the PodScheduled condition of a pod that is created with scheduling gates.
const GATED: &str = "SchedulingGated";
/// How many of the fields that a refused update changes its error names.
const MAX_PATHS_SHOWN: usize = 5;

kind!(Pod {
    singular: "pod",
    short_names: &["po"],
    categories: &["all"],
    has_status: true,
    on_restore: RollBack,
    selectable: &[
        "spec.nodeName",
        "status.phase",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "spec.hostNetwork",
        "status.podIP",
        "status.podIPs",
        "status.nominatedNodeName",
    ],
    columns: ["NAME", "READY", "STATUS", "RESTARTS", "AGE"],
    wide: ["IP", "NODE", "NOMINATED NODE", "READINESS GATES"],
});

impl Typed for Pod {
    fn from_json(text: &[u8]) -> Result<Self, serde_json::Error> {
        let mut pod: Self = serde_json::from_slice(text)?;
        pod::shrink_lists(&mut pod);
        Ok(pod)
    }

    fn set_defaults(&mut self) {
        if let Some(spec) = &mut self.spec {
            default_spec(spec);
            // No tolerations for nodes that fail, as Kubernetes adds them: how long such pods
            // stay is the leader's setting, and much shorter than 300 s.
        }
        let status = self.status.get_or_insert_default();
        let gates = self.spec.as_ref().and_then(|spec| spec.scheduling_gates.as_deref());
        if status.phase.is_none() && gates.is_some_and(|gates| !gates.is_empty()) {
            status.conditions.get_or_insert_default().push(PodCondition {
                type_: "PodScheduled".to_owned(),
                status: "False".to_owned(),
                reason: Some(GATED.to_owned()),
                message: Some("Scheduling is blocked due to non-empty scheduling gates".to_owned()),
                last_transition_time: self.metadata.creation_timestamp.clone(),
                ..PodCondition::default()
            });
        }
        pod_spec::default_text(&mut status.phase, "Pending");
        let class = || self.spec.as_ref().map_or("BestEffort", pod::qos_class).to_owned();
        status.qos_class.get_or_insert_with(class);
    }

    fn validate(&self, errors: &mut Errors) {
        match &self.spec {
            None => errors.required("spec.containers", ""),
            Some(spec) => pod_spec::validate_spec(spec, "spec", errors),
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let (Some(new), Some(old)) = (&self.spec, &old.spec) else { return };
        let mut allowed = old.clone();
        // The stored pod may lack newer defaults.
        default_spec(&mut allowed);
        allow_images(&mut allowed.containers, &new.containers);
        if let (Some(allowed), Some(new)) = (&mut allowed.init_containers, &new.init_containers) {
            allow_images(allowed, new);
        }
        if all_in(&without_seconds(&old.tolerations), &without_seconds(&new.tolerations)) {
            allowed.tolerations.clone_from(&new.tolerations);
        }
        if all_in(&new.scheduling_gates, &old.scheduling_gates) {
            allowed.scheduling_gates.clone_from(&new.scheduling_gates);
        }
        if old.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty()) {
            allow_narrowing(&mut allowed, new);
        }
        validate_deadline_update(new.active_deadline_seconds, old.active_deadline_seconds, errors);
        allowed.active_deadline_seconds = new.active_deadline_seconds;
        if !semantic::same(new, &allowed) {
            errors.push(forbidden_update(new, &allowed));
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        // A default that the stored pod lacks must not count as a new violation.
        let mut old = old.cloned();
        if let Some(old) = &mut old {
            old.set_defaults();
        }
        pod_spec::validate_pod_rules(self, old.as_ref(), errors);
    }

    fn cells(&self, now: Timestamp) -> Vec<String> {
        let summary = Summary::of(self, now);
        let none = || "<none>".to_owned();
        let status = self.status.as_ref();
        let nominated = status.and_then(|s| s.nominated_node_name.clone());
        vec![
            summary.ready,
            summary.status,
            summary.restarts,
            pod::pod_ip(self).map_or_else(none, str::to_owned),
            pod::node_name(self).map_or_else(none, str::to_owned),
            nominated.filter(|name| !name.is_empty()).unwrap_or_else(none),
            readiness_gates(self).unwrap_or_else(none),
        ]
    }
}

fn default_spec(spec: &mut PodSpec) {
    pod_spec::default_pod(spec);
    pod::default_pod_level_resources(spec);
}

/// Kubernetes' message, followed by the paths that differ. It has no values, which may be secret.
fn forbidden_update(new: &PodSpec, allowed: &PodSpec) -> FieldError {
    let mut paths = semantic::differences(new, allowed, "spec", MAX_PATHS_SHOWN + 1);
    let more = if paths.len() > MAX_PATHS_SHOWN { " and more" } else { "" };
    paths.truncate(MAX_PATHS_SHOWN);
    let text = format!(
        "pod updates may not change fields other than `spec.containers[*].image`, \
         `spec.initContainers[*].image`, `spec.activeDeadlineSeconds`, \
         `spec.schedulingGates` (only removals) or `spec.tolerations` (only additions to \
         existing tolerations); for a pod with scheduling gates, also `spec.nodeSelector` \
         and `spec.affinity.nodeAffinity` (only additional constraints); to change \
         the CPU or memory of containers, use the `resize` subresource; this update changes {}{more}",
        paths.join(", ")
    );
    FieldError::forbidden("spec", text)
}

/// A pod's deadline may be set or shortened, but not extended or removed.
fn validate_deadline_update(new: Option<i64>, old: Option<i64>, errors: &mut Errors) {
    let text = match (new, old.filter(|old| *old > 0)) {
        (Some(new), Some(old)) if new > old => "must be less than or equal to previous value",
        (None, Some(_)) => "must not update from a positive integer to nil value",
        _ => return,
    };
    errors.invalid("spec.activeDeadlineSeconds", new, text);
}

/// An update may change `tolerationSeconds`.
fn without_seconds(tolerations: &Option<Vec<Toleration>>) -> Option<Vec<Toleration>> {
    let strip = |one: &Toleration| Toleration { toleration_seconds: None, ..one.clone() };
    Some(tolerations.as_ref()?.iter().map(strip).collect())
}

/// Lets images, and nothing else of containers, be as they are in `new`.
fn allow_images(allowed: &mut [Container], new: &[Container]) {
    if new.len() == allowed.len() {
        for (allowed, new) in allowed.iter_mut().zip(new) {
            allowed.image.clone_from(&new.image);
        }
    }
}

/// Lets the choice of nodes be as it is in `new`, if it is the same or narrower: what holds a pod
/// back may be about to find out where it shall run.
fn allow_narrowing(allowed: &mut PodSpec, new: &PodSpec) {
    let kept = allowed.node_selector.iter().flatten();
    let chosen = new.node_selector.as_ref();
    if kept.into_iter().all(|(key, value)| chosen.and_then(|all| all.get(key)) == Some(value)) {
        allowed.node_selector.clone_from(&new.node_selector);
    }
    let node = |spec: &PodSpec| spec.affinity.as_ref().and_then(|all| all.node_affinity.clone());
    let required = |affinity: Option<NodeAffinity>| {
        affinity.and_then(|one| one.required_during_scheduling_ignored_during_execution)
    };
    let narrower = match (required(node(allowed)), required(node(new))) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(old), Some(new)) => is_narrower(&new, &old),
    };
    if narrower && new.affinity.is_some() {
        let all: &mut Affinity = allowed.affinity.get_or_insert_default();
        all.node_affinity = node(new);
    }
}

/// Does each term of `new` ask for all that the same term of `old` does? Any one of a selector's
/// terms is enough, so another term would make it wider.
fn is_narrower(new: &NodeSelector, old: &NodeSelector) -> bool {
    let (new, old) = (&new.node_selector_terms, &old.node_selector_terms);
    new.len() == old.len()
        && new.iter().zip(old).all(|(new, old)| {
            all_in(&old.match_expressions, &new.match_expressions)
                && all_in(&old.match_fields, &new.match_fields)
        })
}

/// Is all of `some` in `others`, whether or not what is empty is written out? Each list is gone through
/// once: nobody limits how long they are.
fn all_in<T: Serialize>(some: &Option<Vec<T>>, others: &Option<Vec<T>>) -> bool {
    let words = |list: &Option<Vec<T>>| -> HashSet<String> {
        let words = list.iter().flatten().map(|one| {
            let mut one = serde_json::to_value(one).unwrap_or_default();
            if let Some(members) = one.as_object_mut() {
                members.retain(|_, value| *value != json!("") && *value != json!([]));
            }
            one.to_string()
        });
        words.collect()
    };
    words(some).is_subset(&words(others))
}
