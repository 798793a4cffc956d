//! A pod's identity, grace period and hooks.

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_runtime::PodRef;

/// Kubernetes' default termination grace period.
const DEFAULT_GRACE_SECONDS: u32 = 30;

/// The pod's namespace, name and uid.
#[must_use]
pub fn pod_ref(pod: &Pod) -> PodRef {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    PodRef {
        namespace: text(&pod.metadata.namespace),
        name: text(&pod.metadata.name),
        uid: text(&pod.metadata.uid),
    }
}

/// The pod's termination grace period, in seconds.
#[must_use]
pub fn grace(pod: &Pod) -> u32 {
    let deleting = pod.metadata.deletion_grace_period_seconds;
    let own = pod.spec.as_ref().and_then(|s| s.termination_grace_period_seconds);
    deleting.or(own).and_then(|s| u32::try_from(s).ok()).unwrap_or(DEFAULT_GRACE_SECONDS)
}

/// The command of a backup or restore hook. `$$(` is Kubernetes' escape of `$(`, which Compose uses.
///
/// # Errors
/// If the variable is not a literal.
pub fn command_of(container: &Container, variable: &str) -> Result<Option<String>, &'static str> {
    let found = container.env.iter().flatten().rfind(|one| one.name == variable);
    if found.is_some_and(|one| one.value_from.is_some()) {
        return Err("must have a value, not valueFrom");
    }
    let text = found.and_then(|one| one.value.as_deref()).filter(|text| !text.is_empty());
    Ok(text.map(|text| text.replace("$$(", "$(")))
}
