//! The shutdown sequence: waits for traffic to drain and for replacement pods, then stops the pods
//! one priority at a time. Every wait has a timeout, so the sequence finishes even without masters
//! or a working runtime.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_csi::Scope;
use quorate_objects::pod::{self, NODE_UNAVAILABLE, REPLACING};
use quorate_runtime::ContainerInfo;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use super::ShutdownError;
use crate::pods::context::Context;
use crate::pods::metadata;
use crate::pods::shutdown::{Phase, priority};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for a leader to appear, or for it to acknowledge the final statuses.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the leader to decide whether each pod gets a replacement.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for replacement pods, capped at half of the grace period.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for other nodes and ingress controllers to apply the new endpoints, and for requests that
/// are in flight to complete.
const ENDPOINT_PROPAGATION: Duration = Duration::from_secs(2);
/// Time beyond the grace period for the runtime to kill containers and stop sandboxes.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops all pods within about `grace_period`.
///
/// # Errors
/// If some containers may still be running.
pub(super) async fn run(context: &Context, grace_period: Duration) -> Result<(), ShutdownError> {
    let deadline = Instant::now() + grace_period;
    info!(grace_seconds = grace_period.as_secs(), "node shutdown started");
    context.shutdown.set(Phase::Draining);
    let limit = Instant::now() + REPLACEMENT_TIMEOUT.min(grace_period / 2);
    if timeout_at(limit, drain(context)).await.is_err() {
        warn!("replacements did not become ready in time; stopping pods anyway");
    }
    sleep(ENDPOINT_PROPAGATION.min(grace_period / 4)).await;
    let stopped = stop_pods(context, deadline).await;
    context.shutdown.set(Phase::Stopped);
    if context.shutdown.has_leader() {
        until(LEADER_TIMEOUT, || context.outbox.batch().is_none()).await;
    }
    info!(complete = stopped, "node shutdown finished");
    if stopped { Ok(()) } else { Err(ShutdownError::Timeout) }
}

fn pods(context: &Context) -> Vec<Arc<Pod>> {
    context.objects.read().pods().filter(|one| !pod::is_terminal(one)).cloned().collect()
}

async fn until(limit: Duration, condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

/// Waits until no pod is waiting for a replacement, or until no leader is reachable to create one.
async fn drain(context: &Context) {
    let begun = Instant::now();
    let waits = |one: &Arc<Pod>| match pod::condition_reason(one, NODE_UNAVAILABLE) {
        Some(reason) => reason == REPLACING && pod::is_active(one),
        None => begun.elapsed() < VERDICT_TIMEOUT,
    };
    while pods(context).iter().any(waits) {
        if !until(LEADER_TIMEOUT, || context.shutdown.has_leader()).await {
            warn!("no leader is reachable; stopping pods without replacements");
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Stops the pods in priority order, and returns whether all containers have stopped.
async fn stop_pods(context: &Context, deadline: Instant) -> bool {
    let pods = pods(context);
    let mut needs = BTreeMap::<i32, Duration>::new();
    for one in &pods {
        let need = needs.entry(priority(one)).or_default();
        *need = Duration::from_secs(metadata::grace(one).into()).max(*need);
    }
    while let Some((level, need)) = needs.pop_first() {
        let left = deadline.saturating_duration_since(Instant::now());
        let due = Instant::now() + share(left, need, &needs);
        info!(priority = level, "stopping pods for node shutdown");
        context.shutdown.set(Phase::Stopping { priority: level, deadline: due });
        let group = pods.iter().filter(|one| priority(one) == level);
        let uids: BTreeSet<_> = group.filter_map(|one| one.metadata.uid.as_deref()).collect();
        let limit = (due + KILL_TIMEOUT).min(deadline);
        if !has_stopped(context, limit, |record| uids.contains(record.pod.uid.as_str())).await {
            warn!(priority = level, "pods did not stop in time");
        }
        if let Some(csi) = &context.csi {
            let unmounted = || !uids.iter().any(|uid| csi.holds(uid, Scope::Persistent));
            if !until(limit.saturating_duration_since(Instant::now()), unmounted).await {
                warn!(priority = level, "CSI volumes were not unmounted in time");
            }
        }
    }
    // Stop everything else: terminated or unassigned pods, and pods that missed their deadline.
    context.shutdown.set(Phase::Stopping { priority: i32::MAX, deadline });
    has_stopped(context, deadline + KILL_TIMEOUT, |_| true).await
}

/// The time budget for a priority group that needs `need`. If `left` cannot cover both it and the
/// `later` groups, it gets what they leave over, but at least an equal share.
fn share(left: Duration, need: Duration, later: &BTreeMap<i32, Duration>) -> Duration {
    let groups = u32::try_from(later.len() + 1).unwrap_or(u32::MAX);
    need.min(left.saturating_sub(later.values().sum()).max(left / groups))
}

async fn has_stopped(
    context: &Context,
    deadline: Instant,
    selected: impl Fn(&ContainerInfo) -> bool,
) -> bool {
    let runs = |record: &ContainerInfo| record.is_running() && selected(record);
    let stopped = async {
        while !context.runtime.list(None).await.is_ok_and(|all| !all.iter().any(runs)) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout_at(deadline, stopped).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_grace_period_leaves_time_for_higher_priorities() {
        let seconds = Duration::from_secs;
        let share = |need, later: &[u64]| {
            let later = (0..).zip(later.iter().copied().map(seconds)).collect();
            share(seconds(300), seconds(need), &later).as_secs()
        };
        assert_eq!(share(60, &[30]), 60);
        assert_eq!(share(3600, &[30, 20]), 250);
        assert_eq!(share(3600, &[3600, 3600]), 100);
        assert_eq!(share(3600, &[]), 300);
    }
}
