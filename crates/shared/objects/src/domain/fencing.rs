//! Fencing: the pod annotation, conditions and times that agents and masters must agree on.
//!
//! A fenced pod runs only while its node holds a lease from the leader. The node kills it when the
//! lease expires, and the leader replaces it [`MARGIN`] later.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::duration;

/// The pod annotation that opts in: `true`, or the duration of the lease.
pub const ANNOTATION: &str = "quorate.dev/fencing";
/// The pod condition by which an agent reports whether it enforces the lease.
pub const CONDITION: &str = "quorate.dev/Fencing";
/// The reason of a true [`CONDITION`] if a safeguard of the node does not work.
pub const DEGRADED: &str = "Degraded";
/// The pod condition, always false, by which the leader reports that it would not replace the pod.
pub const FAILOVER_CONDITION: &str = "quorate.dev/FencedFailover";
/// The PVC annotation that names a node on which all pods of the PVC were stopped by fencing. The
/// volume may be detached from that node without its consent.
pub const FENCED_ON: &str = "quorate.dev/fenced-on";

/// How much longer than the lease the leader waits. It covers the kill, the watchdog's timeout and
/// clock drift. Agents of other releases rely on it, so it must never shrink.
pub const MARGIN: Duration = Duration::from_secs(5);
const DEFAULT_LEASE: Duration = Duration::from_secs(10);
const MIN_LEASE: Duration = Duration::from_secs(5);
/// Well below the 5 minutes after which a terminating pod of an unreachable node is force-deleted.
const MAX_LEASE: Duration = Duration::from_mins(2);

/// Parses the value of [`ANNOTATION`].
///
/// # Errors
/// What the value must be.
pub fn parse(value: &str) -> Result<Duration, String> {
    let lease = if value == "true" { Some(DEFAULT_LEASE) } else { duration::parse(value).ok() };
    lease.filter(|lease| (MIN_LEASE..=MAX_LEASE).contains(lease)).ok_or_else(|| {
        "must be \"true\" (10s) or a duration from 5s to 2m; to turn fencing off, remove it".into()
    })
}

/// The duration of a pod's lease; `None` if it is not fenced.
#[must_use]
pub fn lease(meta: &ObjectMeta) -> Option<Duration> {
    parse(meta.annotations.as_ref()?.get(ANNOTATION)?).ok()
}

/// Whether the PVC's [`FENCED_ON`] names this node.
#[must_use]
pub fn was_fenced_on(claim: &ObjectMeta, node: &str) -> bool {
    claim.annotations.as_ref().and_then(|all| all.get(FENCED_ON)).is_some_and(|name| name == node)
}

/// Whether the pod was force-deleted, and only finalizers keep it. It gets no further lease.
#[must_use]
pub fn is_force_deleted(meta: &ObjectMeta) -> bool {
    meta.deletion_timestamp.is_some() && meta.deletion_grace_period_seconds == Some(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_true_or_a_bounded_duration() {
        assert_eq!(parse("true"), Ok(Duration::from_secs(10)));
        assert_eq!(parse("5s"), Ok(Duration::from_secs(5)));
        assert_eq!(parse("2m"), Ok(Duration::from_mins(2)));
        for refused in ["", "false", "yes", "4s", "121s", "-10s"] {
            assert!(parse(refused).is_err(), "{refused}");
        }
    }
}
