//! Pod Security admission: applies the Pod Security Standards that a namespace's labels select to
//! its pods and pod templates, and validates those labels.

mod baseline;
mod labels;
mod restricted;
mod standard;

use std::collections::BTreeMap;

use quorate_objects::{Invalid, Kind, kinds};
use serde_json::Value;

pub use self::labels::PodSecurityDefaults;
use self::labels::{Labels, Modes};
use self::standard::{PodView, Standard, Violation};
use super::request::{AdmissionRequest, Operation};
use crate::cache::Cache;
use crate::error::RegistryError;

/// How many existing pods are checked when a namespace's enforced standard changes.
const MAX_EXISTING_PODS: usize = 1000;

/// Whether [`validate`] has anything to check for this kind in this namespace.
pub(crate) fn is_active(
    cache: &Cache,
    defaults: &PodSecurityDefaults,
    kind: &'static Kind,
    namespace: &str,
) -> bool {
    *kind == kinds::NAMESPACE
        || (pod_pointer(kind).is_some() && !modes_of(cache, defaults, namespace).allow_everything())
}

/// Checks a pod, a workload or a Namespace that is being created or updated.
///
/// # Errors
/// [`RegistryError::Forbidden`] for a pod that violates the enforced standard, and
/// [`RegistryError::Invalid`] for a Namespace with an invalid label.
pub(crate) fn validate(
    cache: &Cache,
    defaults: &PodSecurityDefaults,
    request: &AdmissionRequest<'_>,
    object: &Value,
) -> Result<(), RegistryError> {
    if !matches!(request.operation, Operation::Create | Operation::Update)
        || !matches!(request.subresource, "" | "ephemeralcontainers")
    {
        return Ok(());
    }
    if *request.kind == kinds::NAMESPACE {
        return validate_namespace(cache, defaults, request, object);
    }
    let Some(pod) = pod_pointer(request.kind).and_then(|pointer| object.pointer(pointer)) else {
        return Ok(());
    };
    let pod = PodView::new(pod);
    let is_pod = *request.kind == kinds::POD;
    if !is_pod && request.internal {
        return Ok(());
    }
    // A pod that predates the standard may keep its violations until its images change. No update
    // may add a violation.
    let running = request.old.filter(|_| is_pod).map(PodView::new);
    let running = running.filter(|old| old.images() == pod.images());
    let modes = modes_of(cache, defaults, request.namespace);
    let name = object["metadata"]["name"].as_str().unwrap_or(request.name);
    // `compose up` marks a running pod whose volumes it adopts, which takes an administrator.
    let is_admin = || request.user.groups.iter().flatten().any(|group| group == "system:masters");
    let may_keep_volumes = running.is_some() && is_admin();
    let violated = |standard: Standard| {
        let mut all = standard.check(&pod);
        all.retain(|violation| !(may_keep_volumes && violation.reason == baseline::KEPT_VOLUMES));
        if let Some(old) = running.as_ref().filter(|_| !all.is_empty()) {
            let known = standard.check(old);
            all.retain(|violation| !known.contains(violation));
        }
        let all: Vec<String> = all.iter().map(Violation::to_string).collect();
        (!all.is_empty()).then(|| format!("PodSecurity \"{standard}\": {}", all.join(", ")))
    };
    if !request.dry_run
        && let Some(violations) = violated(modes.audit)
    {
        tracing::info!(
            target: "quorate::audit",
            user = request.user.username.as_deref().unwrap_or_default(),
            operation = request.operation.as_str(),
            kind = request.kind.kind,
            namespace = request.namespace,
            name,
            violations = violations.as_str(),
            "pod security violation detected"
        );
    }
    if is_pod && let Some(violations) = violated(modes.enforce) {
        let message = format!("pods \"{name}\" is forbidden: violates {violations}");
        return Err(RegistryError::Forbidden(message));
    }
    if request.warnings.is_collecting()
        && let Some(violations) = violated(modes.warn)
    {
        request.warnings.add(&format!("would violate {violations}"));
    }
    Ok(())
}

/// The JSON pointer to the pod or pod template in an object of this kind.
fn pod_pointer(kind: &Kind) -> Option<&'static str> {
    match (kind.group, kind.kind) {
        ("", "Pod") => Some(""),
        ("", "PodTemplate") => Some("/template"),
        ("", "ReplicationController")
        | ("apps", "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet")
        | ("batch", "Job") => Some("/spec/template"),
        ("batch", "CronJob") => Some("/spec/jobTemplate/spec/template"),
        _ => None,
    }
}

fn modes_of(cache: &Cache, defaults: &PodSecurityDefaults, namespace: &str) -> Modes {
    match cache.get(&kinds::NAMESPACE, "", namespace) {
        Some(found) => Modes::of(found.labels(), defaults, namespace),
        None => Modes::of(&Labels::new(), defaults, namespace),
    }
}

fn labels_of(object: &Value) -> Labels {
    let all = object["metadata"]["labels"].as_object().into_iter().flatten();
    all.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned())).collect()
}

fn validate_namespace(
    cache: &Cache,
    defaults: &PodSecurityDefaults,
    request: &AdmissionRequest<'_>,
    object: &Value,
) -> Result<(), RegistryError> {
    let name = object["metadata"]["name"].as_str().unwrap_or(request.name);
    let (new, old) = (labels_of(object), request.old.map(labels_of).unwrap_or_default());
    let errors = labels::validate(&new, &old, request.warnings);
    if !errors.is_empty() {
        return Err(Invalid::new(request.kind, name, errors).into());
    }
    let enforced = Modes::of(&new, defaults, name).enforce;
    if request.warnings.is_collecting()
        && !enforced.allows_everything()
        && enforced != Modes::of(&old, defaults, name).enforce
    {
        for warning in existing_violations(cache, name, enforced) {
            request.warnings.add(&warning);
        }
    }
    Ok(())
}

/// Warnings about the pods of a namespace that violate `standard`, grouped by their violations.
fn existing_violations(cache: &Cache, namespace: &str, standard: Standard) -> Vec<String> {
    let pods = cache.list(&kinds::POD, Some(namespace));
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for pod in pods.iter().take(MAX_EXISTING_PODS) {
        let violations = standard.check(&PodView::new(&pod.value()));
        let reasons: Vec<&str> = violations.iter().map(|violation| violation.reason).collect();
        if !reasons.is_empty() {
            groups.entry(reasons.join(", ")).or_default().push(pod.name());
        }
    }
    let mut warnings = Vec::new();
    if pods.len() > MAX_EXISTING_PODS {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {MAX_EXISTING_PODS} of \
             {} existing pods",
            pods.len()
        ));
    }
    if !groups.is_empty() {
        warnings.push(format!(
            "existing pods in namespace \"{namespace}\" violate the new PodSecurity enforce level \
             \"{standard}\""
        ));
    }
    for (reasons, names) in groups {
        let Some((first, others)) = names.split_first() else { continue };
        warnings.push(match others.len() {
            0 => format!("{first}: {reasons}"),
            1 => format!("{first} (and 1 other pod): {reasons}"),
            count => format!("{first} (and {count} other pods): {reasons}"),
        });
    }
    warnings
}

#[cfg(test)]
#[path = "pod_security_test.rs"]
mod tests;
