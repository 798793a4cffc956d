//! Tells the CPU that a pod uses to start from the CPU that it uses to serve. Does no I/O.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::pod;

/// How long after its start a pod may still be initializing (Kubernetes' default).
const INITIALIZATION_MS: i64 = 300_000;
/// A pod that has been unready since this soon after its start has never been ready (Kubernetes'
/// default).
const FIRST_READINESS_MS: i64 = 30_000;
/// The times of conditions are rounded down to seconds.
const ROUNDING_MS: i64 = 1_000;

/// Whether a measurement that began at `since_ms` may include the pod's start-up. An older pod that
/// turned unready still counts, because load may be the cause.
pub(super) fn overlaps(object: &Pod, since_ms: i64, now: Timestamp) -> bool {
    let started = object.status.as_ref().and_then(|status| status.start_time.as_ref());
    let (Some(started), Some(condition)) = (started, pod::condition(object, "Ready")) else {
        return true;
    };
    let changed = condition.last_transition_time.as_ref().unwrap_or(started).0.as_millisecond();
    let (started, ready) = (started.0.as_millisecond(), condition.status == "True");
    if now.as_millisecond() < started + INITIALIZATION_MS {
        !ready || since_ms < changed + ROUNDING_MS
    } else {
        !ready && changed < started + FIRST_READINESS_MS
    }
}
