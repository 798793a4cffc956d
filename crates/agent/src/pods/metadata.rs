//! A pod's identity and grace period.

use k8s_openapi::api::core::v1::Pod;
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
