//! Judges from a project's objects how far a service has come, and what holds it up. The rules for
//! pods are those of `quorate_health`.

pub use quorate_health::applications::obstacle::Outlook as Severity;
use quorate_health::applications::obstacle::{self, Obstacle};
use quorate_objects::k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use quorate_objects::own::release::Service;
use quorate_objects::pod::NODE_UNAVAILABLE;
use quorate_objects::volume_backup::{Record, Restore};
use quorate_objects::volume_identity::{ACCEPT_LOSS, Loss};
use serde::Deserialize as _;
use serde_json::Value;

use crate::object::{
    annotation, condition, int, is_job, is_terminating, key, kind, label, list, name, text, uid,
};
use crate::plan::is_applied;
use crate::sharing;

/// Why a service is not up.
#[derive(Clone, Debug)]
pub struct Problem<'a> {
    pub severity: Severity,
    pub text: String,
    pub pod: Option<&'a Value>,
}

/// The state of one service. Only the pods of its newest revision count.
#[derive(Debug, Default)]
pub(crate) struct Health<'a> {
    /// All of its containers have been started, and its ports have addresses.
    pub started: bool,
    /// Its rollout is complete and its pods are ready, or its Job is complete.
    pub ready: bool,
    pub completed: bool,
    /// One of its containers has been started.
    pub has_run: bool,
    /// None has, and none is about to. While that is unknown, both are false.
    pub is_unstarted: bool,
    pub restarts: i64,
    /// The worst comes last.
    pub problems: Vec<Problem<'a>>,
}

impl<'a> Health<'a> {
    /// `objects` are those with the service's label.
    pub fn of(service: &Service, objects: &'a [Value], claims: &[Value]) -> Self {
        let Some(stored) = objects.iter().find(|one| key(one) == key(&service.workload)) else {
            let text = format!("has lost its {}, which was deleted", kind(&service.workload));
            return Self { problems: vec![problem(Severity::Stuck, text)], ..Self::default() };
        };
        let is_job = is_job(stored);
        if !is_job
            && int(stored, "/metadata/generation") > int(stored, "/status/observedGeneration")
        {
            return Self::default();
        }
        let pods = current_pods(stored, objects);
        let desired = match kind(stored) {
            "Deployment" => int(stored, "/spec/replicas"),
            "DaemonSet" => int(stored, "/status/desiredNumberScheduled"),
            _ => int(stored, "/spec/parallelism"),
        };
        let all = |test: fn(&Value) -> bool| {
            pods.iter().filter(|pod| test(pod)).count() as i64 >= desired
        };
        let completed = is_job && condition(stored, "Complete");
        // A Service that the release drops is deleted only after the rollout.
        let stays = |object: &Value| {
            !is_applied(service) || service.supporting.iter().any(|one| key(one) == key(object))
        };
        let mut problems: Vec<_> = objects
            .iter()
            .filter(|object| kind(object) == "Service" && stays(object))
            .filter_map(port_problem)
            .collect();
        let has_addresses = problems.is_empty();
        if !completed {
            problems.extend(pods.iter().filter_map(|pod| pod_problem(pod)));
            problems.extend(workload_problem(stored, &pods));
            problems.extend(sharing::claims(stored).filter_map(|listed| {
                let claim = claims.iter().find(|one| name(one) == listed)?;
                let text = format!("cannot use its volume {}: {}", name(claim), blocker(claim)?);
                Some(problem(Severity::Fatal, text))
            }));
            let mut leaving = objects.iter().filter(|one| pods.is_empty() && is_terminating(one));
            if let Some(verdict) = leaving.find_map(outage) {
                let text = format!("waits for its previous pod: {}", text(verdict, "/message"));
                problems.push(problem(Severity::Stuck, text));
            }
        }
        problems.sort_by_key(|problem| problem.severity);
        let rolled_out = if is_job {
            !service.must_complete && !condition(stored, "Failed")
        } else {
            is_rolled_out(stored, desired)
        };
        // Without a node, a DaemonSet has rolled out all of its zero pods.
        let viable = has_addresses && (desired > 0 || kind(stored) != "DaemonSet");
        Self {
            started: completed || viable && all(has_started),
            ready: completed || viable && rolled_out && all(|pod| condition(pod, "Ready")),
            completed,
            has_run: completed || pods.iter().copied().any(has_started),
            is_unstarted: !completed && pods.iter().copied().all(cannot_have_started),
            restarts: pods.iter().map(|pod| int(main_status(pod), "/restartCount")).sum(),
            problems,
        }
    }

    pub fn worst(&self) -> Option<&Problem<'a>> {
        self.problems.last()
    }

    /// The pods that wait out a back-off.
    pub fn failing_pods(&self) -> Vec<&'a Value> {
        let failing =
            |one: &&Problem<'a>| matches!(one.severity, Severity::Fatal | Severity::Restarting);
        self.problems.iter().filter(failing).filter_map(|problem| problem.pod).collect()
    }
}

fn problem<'a>(severity: Severity, text: impl Into<String>) -> Problem<'a> {
    Problem { severity, text: text.into(), pod: None }
}

#[must_use]
pub fn main_status(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

/// How the container last ended, if it is not running.
fn last_exit(status: &Value) -> Option<&Value> {
    if status.pointer("/state/running").is_some() {
        return None;
    }
    status.pointer("/state/terminated").or_else(|| status.pointer("/lastState/terminated"))
}

fn has_started(pod: &Value) -> bool {
    let status = main_status(pod);
    status.pointer("/state/running").is_some()
        || last_exit(status).is_some_and(|exit| exit["reason"] != "StartError")
}

/// A pod's status lags behind its node, so one that is merely being created may be running.
fn cannot_have_started(pod: &Value) -> bool {
    let is_blocked = pod_problem(pod).is_some_and(|problem| problem.severity >= Severity::Stuck);
    text(pod, "/spec/nodeName").is_empty()
        || is_blocked && !has_started(pod) && outage(pod).is_none()
}

/// Whether only pods of the newest revision are left, and all are available.
fn is_rolled_out(workload: &Value, desired: i64) -> bool {
    let count = |field: &str| workload["status"][field].as_i64().unwrap_or_default();
    if kind(workload) == "DaemonSet" {
        return count("updatedNumberScheduled").min(count("numberAvailable")) >= desired;
    }
    let updated = count("updatedReplicas");
    updated >= desired.max(count("replicas")) && count("availableReplicas") >= updated
}

fn is_owned_by(object: &Value, owner: &Value) -> bool {
    list(object, "/metadata/ownerReferences").iter().any(|one| text(one, "/uid") == uid(owner))
}

/// The pods of a workload's newest revision that are not being deleted.
fn current_pods<'a>(workload: &Value, objects: &'a [Value]) -> Vec<&'a Value> {
    let owned = |wanted: &'static str| {
        objects.iter().filter(move |object| kind(object) == wanted && is_owned_by(object, workload))
    };
    let pods: Vec<&Value> = match kind(workload) {
        "Deployment" => {
            let revision = |set: &&Value| {
                annotation(set, "deployment.kubernetes.io/revision")?.parse::<u64>().ok()
            };
            let newest = owned("ReplicaSet").max_by_key(revision);
            let is_current = |pod: &&Value| newest.is_some_and(|set| is_owned_by(pod, set));
            objects.iter().filter(|object| kind(object) == "Pod").filter(is_current).collect()
        }
        "DaemonSet" => {
            let hash = |object: &'a Value| label(object, "controller-revision-hash");
            let newest = owned("ControllerRevision").max_by_key(|one| int(one, "/revision"));
            owned("Pod").filter(|pod| hash(pod) == newest.and_then(hash)).collect()
        }
        _ => owned("Pod").collect(),
    };
    pods.into_iter().filter(|pod| !is_terminating(pod)).collect()
}

fn find_condition<'a>(object: &'a Value, name: &str, status: &str) -> Option<&'a Value> {
    list(object, "/status/conditions")
        .iter()
        .find(|one| one["type"] == name && one["status"] == status)
}

fn port_problem<'a>(service: &Value) -> Option<Problem<'a>> {
    if service["spec"]["type"] != "LoadBalancer"
        || !list(service, "/status/loadBalancer/ingress").is_empty()
    {
        return None;
    }
    Some(match find_condition(service, "quorate.dev/LoadBalancerReady", "False") {
        Some(why) => {
            problem(Severity::Stuck, format!("cannot publish its ports: {}", text(why, "/message")))
        }
        None => problem(Severity::Pending, "has no address for its ports yet"),
    })
}

fn workload_problem<'a>(workload: &Value, pods: &[&'a Value]) -> Option<Problem<'a>> {
    if let Some(failed) = find_condition(workload, "Failed", "True") {
        let pod = pods.iter().max_by_key(|pod| text(pod, "/metadata/creationTimestamp"));
        let exit = pod.and_then(|pod| obstacle::failed_exit(&Pod::deserialize(*pod).ok()?));
        let text = exit.unwrap_or_else(|| format!("failed: {}", text(failed, "/message")));
        return Some(Problem { severity: Severity::Fatal, text, pod: pod.copied() });
    }
    if let Some(failure) = find_condition(workload, "ReplicaFailure", "True") {
        let found =
            obstacle::of_replica_failure(text(failure, "/reason"), text(failure, "/message"));
        return Some(problem(found.outlook, found.text));
    }
    let nowhere =
        kind(workload) == "DaemonSet" && int(workload, "/status/desiredNumberScheduled") == 0;
    nowhere.then(|| problem(Severity::Stuck, "has no node that satisfies its placement"))
}

#[must_use]
pub fn pod_problem(pod: &Value) -> Option<Problem<'_>> {
    let Obstacle { outlook, text } = match Pod::deserialize(pod) {
        Ok(typed) => obstacle::of_pod(&typed)?,
        Err(error) => {
            Obstacle { outlook: Severity::Stuck, text: format!("is unreadable: {error}") }
        }
    };
    Some(Problem { severity: outlook, text, pod: Some(pod) })
}

/// Why no pod starts on a claim until its user acts, and what to do.
#[must_use]
pub fn blocker(claim: &Value) -> Option<String> {
    let typed = PersistentVolumeClaim::deserialize(claim).ok()?;
    let target = format!("-n {} {}", text(claim, "/metadata/namespace"), name(claim));
    if let Ok(Some(request)) = Restore::of(&typed) {
        let error = Record::of(&typed).ok()?.restore_error.filter(|_| request.recovery)?;
        return Some(format!(
            "its restore has failed: {error}; run `quorate volume restore {target}`"
        ));
    }
    if Record::copy_in(&typed).is_restoring() {
        return None;
    }
    let accepted = annotation(claim, ACCEPT_LOSS);
    let loss = Loss::of_claim(&typed).filter(|loss| accepted != Some(loss.id.as_str()))?;
    Some(format!(
        "{loss}; run `quorate volume restore {target}`, or `quorate volume accept-loss {target}` to \
         go on without that data"
    ))
}

/// The node controller's verdict on a pod whose node is unreachable or shutting down.
#[must_use]
pub fn outage(pod: &Value) -> Option<&Value> {
    list(pod, "/status/conditions").iter().find(|one| one["type"] == NODE_UNAVAILABLE)
}

#[cfg(test)]
#[path = "health_test.rs"]
mod tests;
