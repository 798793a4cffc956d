//! Rules for the annotations that have a meaning on pods and pod templates.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::containers;
use super::path::{Path, given};
use super::volumes::descending_path;
use crate::domain::pod_extensions;
use crate::error::Errors;
use crate::validation::names::Check;

const APP_ARMOR_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
const CONTAINER_SECCOMP_PREFIX: &str = "container.seccomp.security.alpha.kubernetes.io/";
const POD_SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const MIRROR: &str = "kubernetes.io/config.mirror";

/// `path` is the parent of `annotations`.
pub(super) fn check(meta: &ObjectMeta, spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    for (key, value) in meta.annotations.iter().flatten() {
        let entry = path.key("annotations", key);
        if let Some(name) = key.strip_prefix(APP_ARMOR_PREFIX) {
            let mut ephemeral = spec.ephemeral_containers.iter().flatten();
            if !containers::all(spec).any(|container| container.name == name)
                && !ephemeral.any(|container| container.name == name)
            {
                errors.invalid(entry, name, "container not found");
            }
            entry.check(value, app_armor_profile, errors);
        } else if key == POD_SECCOMP || key.starts_with(CONTAINER_SECCOMP_PREFIX) {
            path.field("annotations").field(key).check(value, seccomp_profile, errors);
        } else if key == DELETION_COST {
            entry.check(value, deletion_cost, errors);
        } else if key == MIRROR && given(&spec.node_name).is_none() {
            errors.invalid(entry, value, "must set spec.nodeName if mirror pod annotation is set");
        } else if let Err(problem) = pod_extensions::check(key, value, spec) {
            errors.invalid(entry, value, problem);
        }
    }
}

/// Refuses a change of the annotations that extend a pod's spec, which its node was chosen for.
pub(super) fn check_update(new: &ObjectMeta, old: &ObjectMeta, errors: &mut Errors) {
    let keys = [new, old].into_iter().flat_map(|meta| meta.annotations.iter().flatten());
    let extensions = keys.map(|(key, _)| key).filter(|key| pod_extensions::is_immutable(key));
    for key in extensions.collect::<BTreeSet<_>>() {
        let [new, old] = [new, old].map(|meta| meta.annotations.as_ref().and_then(|a| a.get(key)));
        if new != old {
            let text = "may not be added, changed or removed; create a new pod";
            Path::root("metadata").key("annotations", key).forbid(text, errors);
        }
    }
}

fn app_armor_profile(name: &str) -> Check {
    if matches!(name, "" | "runtime/default" | "unconfined") || name.starts_with("localhost/") {
        return Ok(());
    }
    Err("must be runtime/default, unconfined or localhost/PROFILE".to_owned())
}

fn seccomp_profile(name: &str) -> Check {
    match name.strip_prefix("localhost/") {
        Some(file) => descending_path(file),
        None if matches!(name, "runtime/default" | "docker/default" | "unconfined") => Ok(()),
        None => Err("must be runtime/default, unconfined or localhost/FILE".to_owned()),
    }
}

fn deletion_cost(text: &str) -> Check {
    if text.parse::<i32>().is_ok() && (text == "0" || !text.starts_with(['+', '0'])) {
        return Ok(());
    }
    Err("must be a 32-bit integer without a plus sign or leading zeros".to_owned())
}
