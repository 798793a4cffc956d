//! Eviction order, as pure functions: which pod to evict first under node pressure.

use std::cmp::Reverse;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::pod;
use quorate_objects::volume_access::rescue_bytes;

use super::pressure::Shortage;
use super::thresholds::Signal;

/// The priority of `system-cluster-critical`; `system-node-critical` is higher.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;
/// Pods that use less disk than this are not worth evicting. Otherwise a disk filled by something
/// else would get every pod on the node evicted.
const MIN_DISK_BYTES: u64 = 1 << 20;

/// A pod and its usage of the resource under pressure.
pub struct Candidate {
    pub pod: Arc<Pod>,
    pub usage: u64,
}

fn priority(object: &Pod) -> i32 {
    object.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0)
}

/// Whether the pod is exempt from node-pressure eviction and admission checks.
pub fn is_critical(object: &Pod) -> bool {
    priority(object) >= CRITICAL_PRIORITY
}

/// The pod's request for the signal's resource, or `None` if that resource cannot be requested.
fn request(object: &Pod, signal: Signal) -> Option<u64> {
    let amount = match signal {
        Signal::Memory => pod::requests(object).memory_bytes,
        Signal::NodeBytes | Signal::ImageBytes => pod::requests(object).ephemeral_bytes,
        Signal::Pids | Signal::NodeInodes | Signal::ImageInodes => return None,
    };
    Some(u64::try_from(amount).unwrap_or(0))
}

/// The pod to evict, in Kubernetes' order: pods that use more than they request come first, then
/// the lowest priority, then the largest usage above the request.
pub fn victim(candidates: Vec<Candidate>, signal: Signal) -> Option<Candidate> {
    let is_bytes = matches!(signal, Signal::NodeBytes | Signal::ImageBytes);
    let minimum = if is_bytes { MIN_DISK_BYTES } else { 1 };
    candidates
        .into_iter()
        .filter(|candidate| candidate.usage >= minimum && !is_critical(&candidate.pod))
        .filter(|candidate| !signal.is_disk() || rescue_bytes(&candidate.pod).is_none())
        .min_by_key(|candidate| {
            let request = request(&candidate.pod, signal).unwrap_or(0);
            let excess = i128::from(candidate.usage) - i128::from(request);
            (excess <= 0, priority(&candidate.pod), Reverse(excess))
        })
}

/// The status message of an evicted pod. It begins like the kubelet's, which alerts match on.
pub fn message(victim: &Candidate, shortage: Shortage) -> String {
    let signal = shortage.signal;
    let requested = request(&victim.pod, signal)
        .map(|amount| format!(" and requested {}", signal.format(amount)))
        .unwrap_or_default();
    format!(
        "The node was low on resource: {}. Threshold quantity: {}, available: {}. The pod was \
         using {}{requested}.",
        signal.resource(),
        signal.format(shortage.threshold),
        signal.format(shortage.available),
        signal.format(victim.usage),
    )
}

#[cfg(test)]
#[path = "ranking_test.rs"]
mod tests;
