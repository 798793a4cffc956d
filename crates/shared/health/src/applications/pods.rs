//! The rules that look at one pod. The subject of their findings is the pod's workload.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::compose::PROBE_LABEL;
use quorate_objects::{fencing, pod, volume_access};

use super::obstacle::{self, Outlook, statuses};
use super::{FAILING_SECONDS, STARTING_SECONDS, STUCK_SECONDS, about, codes, has_lasted};
use crate::model::{Finding, Subject};

const CRASH_RESTARTS: i32 = 3;
/// A run of this length is no part of a crash loop. The agent resets its back-off after it.
const LONG_RUN_SECONDS: i64 = 600;
/// The shortest run that ends a crash loop.
const RECOVERY_SECONDS: i64 = 30;
/// How long a running container may take to become ready, unless its probes allow more.
const WARM_UP_SECONDS: i64 = 120;

/// Whether any rule looks at the pod. This does not depend on the time, so an observer can drop
/// the others until they change.
#[must_use]
pub fn needs_pod(object: &Pod) -> bool {
    // An operation and `compose up` report the failures of their own pods.
    let labels = object.metadata.labels.as_ref();
    if volume_access::operation_of(labels).is_some()
        || labels.is_some_and(|all| all.contains_key(PROBE_LABEL))
    {
        return false;
    }
    if !pod::is_active(object) {
        return pod::is_deleting(object) || has_failed_alone(object);
    }
    !pod::is_ready(object)
        || statuses(object).any(|status| status.restart_count >= CRASH_RESTARTS)
        || fencing_defects(object).next().is_some()
}

pub(super) fn name(object: &Pod) -> &str {
    object.metadata.name.as_deref().unwrap_or_default()
}

fn has_failed_alone(object: &Pod) -> bool {
    pod::phase(object) == "Failed" && pod::controller_of(&object.metadata).is_none()
}

fn fencing_defects(object: &Pod) -> impl Iterator<Item = &PodCondition> {
    [fencing::CONDITION, fencing::FAILOVER_CONDITION]
        .into_iter()
        .filter_map(move |kind| pod::condition(object, kind))
        .filter(|it| it.status == "False" || it.reason.as_deref() == Some(fencing::DEGRADED))
}

pub(super) fn impaired_fencing(subject: &Subject, object: &Pod) -> Option<Finding> {
    let messages: Vec<&str> =
        fencing_defects(object).map(|it| it.message.as_deref().unwrap_or_default()).collect();
    (!messages.is_empty() && !pod::is_terminal(object)).then(|| {
        let cause = format!("pod {}/{}: {}", subject.namespace, name(object), messages.join(" "));
        codes::FENCING_IMPAIRED.finding(subject.clone(), cause)
    })
}

/// A pod that does not go away, or that has failed and will not be replaced.
pub(super) fn leftover(subject: &Subject, object: &Pod, now: Timestamp) -> Option<Finding> {
    if let Some(deadline) = &object.metadata.deletion_timestamp {
        return (now.as_second() - deadline.0.as_second() >= STUCK_SECONDS).then(|| {
            let cause = format!("pod {}/{} is still terminating", subject.namespace, name(object));
            codes::POD_STUCK_TERMINATING.finding(subject.clone(), cause)
        });
    }
    has_failed_alone(object).then(|| {
        let message = object.status.as_ref().and_then(|status| status.message.as_ref());
        let text = message.map(|why| format!("has failed: {why}"));
        let text = text.or_else(|| obstacle::failed_exit(object));
        about(&codes::POD_FAILED, subject, text.as_deref().unwrap_or("has failed"))
    })
}

pub(super) fn failing_restore_hook(subject: &Subject, object: &Pod) -> Option<Finding> {
    let mut waiting = statuses(object).filter_map(obstacle::waiting);
    let state = waiting.find(|state| state.reason.as_deref() == Some("RestoreHookError"))?;
    let why = state.message.as_deref().unwrap_or_default();
    let text = format!("cannot start pod {} (RestoreHookError): {why}", name(object));
    Some(about(&codes::RESTORE_HOOK_FAILING, subject, &text))
}

pub(super) fn crashing(subject: &Subject, object: &Pod, now: Timestamp) -> Option<Finding> {
    let (container, exit) =
        statuses(object).find_map(|it| Some((&it.name, crash(object, it, now)?)))?;
    let (namespace, name, exit) = (&subject.namespace, name(object), obstacle::describe_exit(exit));
    let text = format!("keeps crashing: container {container} of pod {name} {exit}");
    let remedy = format!("see `quorate logs -n {namespace} {name} -c {container} --previous`");
    Some(about(&codes::CONTAINER_CRASHING, subject, &text).with_remedy(remedy))
}

/// The last exit of a container in a crash loop. Between two crashes it looks healthy, so it has to
/// outlast its previous run by far.
fn crash<'a>(
    object: &Pod,
    status: &'a ContainerStatus,
    now: Timestamp,
) -> Option<&'a ContainerStateTerminated> {
    let (state, exit) = (status.state.as_ref()?, obstacle::last_exit(status)?);
    // An init container that has completed runs again after each reboot.
    let mut inits = object.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let has_completed =
        exit.exit_code == 0 && inits.any(|it| it.name == status.name && !pod::is_sidecar(it));
    if has_completed || exit.reason.as_deref() == Some(pod::INTERRUPTED) {
        return None;
    }
    let times = exit.started_at.as_ref().zip(exit.finished_at.as_ref());
    let times = times.filter(|_| exit.reason.as_deref() != Some("StartError"));
    let ran = times.map_or(0, |(start, end)| end.0.as_second() - start.0.as_second());
    let is_over = match &state.running {
        Some(run) => has_lasted(run.started_at.as_ref(), RECOVERY_SECONDS.max(2 * ran), now),
        // One that will be restarted is terminated only briefly. A completed init container is ready.
        None if state.terminated.is_some() => {
            status.ready
                || (exit.exit_code == 0 && runs_to_completion(object))
                || has_lasted(exit.finished_at.as_ref(), RECOVERY_SECONDS, now)
        }
        None => false,
    };
    (status.restart_count >= CRASH_RESTARTS && ran < LONG_RUN_SECONDS && !is_over).then_some(exit)
}

fn runs_to_completion(object: &Pod) -> bool {
    let policy = object.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    matches!(policy, Some("Never" | "OnFailure"))
}

pub(super) fn unready_since(object: &Pod) -> Option<&Time> {
    let changed = pod::condition(object, "Ready").and_then(|it| it.last_transition_time.as_ref());
    changed.or(object.metadata.creation_timestamp.as_ref())
}

/// Why the pod is not ready, if that has lasted longer than it does in an ordinary start.
pub(super) fn lasting_obstacle(object: &Pod, now: Timestamp) -> Option<String> {
    if pod::condition_reason(object, "PodScheduled") == Some("SchedulingGated") {
        return None;
    }
    let (found, since) = (obstacle::of_pod(object)?, unready_since(object));
    let started = pod::container_statuses(object)
        .filter_map(|status| Some(status.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0))
        .max();
    // A first report that comes a moment after the start is no transition.
    let was_ready =
        since.zip(started).is_some_and(|(at, start)| at.0.as_second() > start.as_second() + 2);
    let is_overdue =
        started.is_some_and(|start| now.as_second() - start.as_second() >= warm_up_seconds(object));
    let grace = match found.outlook {
        Outlook::NotHealthy | Outlook::Restarting if runs_to_completion(object) => return None,
        Outlook::NotHealthy if was_ready || is_overdue => FAILING_SECONDS,
        Outlook::Pending | Outlook::NotHealthy | Outlook::Restarting => STARTING_SECONDS,
        Outlook::Stuck | Outlook::Fatal => FAILING_SECONDS,
    };
    has_lasted(since, grace, now).then(|| format!("pod {} {}", name(object), found.text))
}

fn warm_up_seconds(object: &Pod) -> i64 {
    let containers = object.spec.iter().flat_map(|spec| &spec.containers);
    let probes = containers.flat_map(|it| it.startup_probe.iter().chain(&it.readiness_probe));
    let declared = probes.map(|probe| {
        // The startup probe of a Compose service never gives up, so it declares no duration.
        let attempts = probe.failure_threshold.filter(|count| *count < i32::MAX).unwrap_or(1);
        i64::from(probe.initial_delay_seconds.unwrap_or(0))
            + i64::from(attempts) * i64::from(probe.period_seconds.unwrap_or(0))
    });
    declared.fold(WARM_UP_SECONDS, i64::max)
}
