//! Applies the rules of pod specs to the same structures in other kinds.

use k8s_openapi::api::core::v1::{Affinity, NodeAffinity, NodeSelector, Pod, PodSpec};

use crate::error::Errors;
use crate::validation::pod_spec;

/// Checks the field of `spec` at `pod_path`, and reports its errors under `path`.
pub(crate) fn validate(spec: PodSpec, pod_path: &str, path: &str, errors: &mut Errors) {
    let mut found = Errors::default();
    pod_spec::validate_pod_rules(&Pod { spec: Some(spec), ..Pod::default() }, None, &mut found);
    for mut error in found.0 {
        if let Some(rest) = error.path.strip_prefix(pod_path) {
            error.path = format!("{path}{rest}");
            errors.push(error);
        }
    }
}

/// Checks a required node selector.
pub(crate) fn validate_node_selector(selector: &NodeSelector, path: &str, errors: &mut Errors) {
    let node_affinity = Some(NodeAffinity {
        required_during_scheduling_ignored_during_execution: Some(selector.clone()),
        ..NodeAffinity::default()
    });
    let affinity = Some(Affinity { node_affinity, ..Affinity::default() });
    let pod_path = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution";
    validate(PodSpec { affinity, ..PodSpec::default() }, pod_path, path, errors);
}
