//! Entry points of the ratcheted pod spec rules, and the rules for top-level fields.
//!
//! An update may keep the violations of the stored object. What controllers create from such an
//! object is exempt through [`crate::Kind::validate_derived`].

use k8s_openapi::api::core::v1::{Pod, PodSpec, PodTemplateSpec};

use super::path::{Path, count, given, indexed};
use super::{
    annotations, containers, ephemeral, network, os, resources, scheduling, security, volumes,
};
use crate::error::Errors;
use crate::validation::{fields, names, ratchet};

/// The type of object that contains a pod template.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// A workload that keeps its pods running, such as a Deployment.
    LongRunning,
    /// Long-running too, and its claim templates add volumes.
    StatefulSet,
    Job,
    CronJob,
    PodTemplate,
}

/// Checks a Pod.
pub(crate) fn validate_pod_rules(new: &Pod, old: Option<&Pod>, errors: &mut Errors) {
    let path = Path::root("spec");
    let check = |pod: &Pod, errors: &mut Errors| {
        if let Some(spec) = &pod.spec {
            check_spec(spec, path, errors);
            volumes::check_device_names(spec, path, errors);
            ephemeral::check(spec, path, errors);
            annotations::check(&pod.metadata, spec, Path::root("metadata"), errors);
        }
    };
    ratchet::validate(new, old, check, errors);
    if let Some(old) = old {
        annotations::check_update(&new.metadata, &old.metadata, errors);
    }
    let Some(spec) = new.spec.as_ref().filter(|_| old.is_none()) else { return };
    if count(&spec.ephemeral_containers) > 0 {
        let text = "cannot be set on create; use the ephemeralcontainers updates instead";
        path.field("ephemeralContainers").forbid(text, errors);
    }
    if given(&spec.node_name).is_some() && count(&spec.scheduling_gates) > 0 {
        let text = "cannot be set until all schedulingGates have been cleared";
        path.field("nodeName").forbid(text, errors);
    }
}

impl Owner {
    /// Checks the pod template that `template_of` selects.
    pub(crate) fn validate_template<T>(
        self,
        new: &T,
        old: Option<&T>,
        template_of: fn(&T) -> Option<&PodTemplateSpec>,
        errors: &mut Errors,
    ) {
        let check = |object: &T, errors: &mut Errors| {
            if let Some(template) = template_of(object) {
                check_template(template, self, errors);
            }
        };
        ratchet::validate(new, old, check, errors);
    }
}

fn check_template(template: &PodTemplateSpec, owner: Owner, errors: &mut Errors) {
    let root = Path::root(match owner {
        Owner::LongRunning | Owner::StatefulSet | Owner::Job => "spec.template",
        Owner::CronJob => "spec.jobTemplate.spec.template",
        Owner::PodTemplate => "template",
    });
    let annotations = template.metadata.as_ref().and_then(|meta| meta.annotations.as_ref());
    for key in annotations.into_iter().flat_map(|annotations| annotations.keys()) {
        let rule = |key: &str| names::label_key(&key.to_ascii_lowercase());
        root.field("annotations").check(key, rule, errors);
    }
    let Some(spec) = &template.spec else { return };
    let path = root.field("spec");
    check_spec(spec, path, errors);
    if let Some(meta) = &template.metadata {
        annotations::check(meta, spec, root, errors);
    }
    if owner != Owner::StatefulSet {
        volumes::check_device_names(spec, path, errors);
    }
    if count(&spec.ephemeral_containers) > 0 {
        let text = "ephemeral containers not allowed in pod template";
        path.field("ephemeralContainers").forbid(text, errors);
    }
    if matches!(owner, Owner::LongRunning | Owner::StatefulSet)
        && spec.active_deadline_seconds.is_some()
    {
        let text = "activeDeadlineSeconds is not supported for pods that are restarted \
                    indefinitely; remove it, or use a Job";
        path.field("activeDeadlineSeconds").forbid(text, errors);
    }
}

fn check_spec(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    fields::refuse_in_pod(spec, path, errors);
    containers::check(spec, path, errors);
    volumes::check(spec, path, errors);
    network::check(spec, path, errors);
    scheduling::check(spec, path, errors);
    security::check_pod(spec, path, errors);
    resources::check_pod(spec, path, errors);
    for (field, name) in [
        ("serviceAccountName", &spec.service_account_name),
        ("nodeName", &spec.node_name),
        ("priorityClassName", &spec.priority_class_name),
    ] {
        path.field(field).optional(name, names::dns1123_subdomain, errors);
    }
    if given(&spec.service_account_name).is_none() {
        let path = path.field("serviceAccount");
        path.optional(&spec.service_account, names::dns1123_subdomain, errors);
    }
    if let Some(name) = &spec.runtime_class_name {
        path.field("runtimeClassName").check(name, names::dns1123_subdomain, errors);
    }
    path.field("activeDeadlineSeconds").at_least(spec.active_deadline_seconds, 1, errors);
    for (index, gate) in indexed(&spec.readiness_gates) {
        let path = path.item("readinessGates", index);
        path.field("conditionType").check(&gate.condition_type, names::label_key, errors);
    }
    os::check_pod(spec, path, errors);
}
