//! Groups pods by workload, and gives each workload at most one finding about its availability.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, DeploymentCondition, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::{pod, rollback};

use super::obstacle::{self, Outlook};
use super::{
    FAILING_SECONDS, Nodes, STARTING_SECONDS, about, codes, has_lasted, is_down, items, jobs, pods,
};
use crate::model::{Finding, Observations, Subject};

/// How long a rollback is reported. Its condition stays until the next update.
const ROLLBACK_SECONDS: i64 = 3600;

/// The nodes that are down, by the namespace and name of the PVCs whose data they have.
type Stranded<'a> = BTreeMap<(&'a str, &'a str), &'a str>;

#[derive(Default)]
struct Workload<'a> {
    /// Ready and desired pods. `None` for Jobs, single pods and unknown controllers.
    counts: Option<(i32, i32)>,
    /// Its controller's own report of a failure.
    complaint: Option<String>,
    /// Its controller has created too few pods, and has no condition in which to say why.
    lacks_pods: bool,
    /// The pods that [`pods::needs_pod`] selects, apart from `lost`.
    pods: Vec<&'a Pod>,
    /// Those on nodes that are down. Their containers' statuses are outdated.
    lost: Vec<&'a Pod>,
}

pub(super) fn findings(
    observed: &Observations,
    nodes: &Nodes<'_>,
    volumes: &[Finding],
) -> Vec<Finding> {
    if observed.pods.known().is_none() {
        return Vec::new();
    }
    let now = observed.now;
    let stranded: Stranded<'_> = volumes
        .iter()
        .filter(|it| it.is(&codes::VOLUME_UNAVAILABLE))
        .map(|it| ((&*it.subject.namespace, &*it.subject.name), &*it.machine))
        .collect();
    let mut found: Vec<Finding> =
        items(&observed.deployments).filter_map(|one| rolled_back(one, now)).collect();
    for (subject, workload) in &group(observed, nodes) {
        // A crashing pod is ready at times, so a finding about readiness would come and go.
        let hook = workload.active().find_map(|one| pods::failing_restore_hook(subject, one));
        found.extend(
            hook.or_else(|| workload.active().find_map(|one| pods::crashing(subject, one, now)))
                .or_else(|| workload.unavailable(subject, &stranded, now)),
        );
        found.extend(workload.pods.iter().find_map(|one| pods::leftover(subject, one, now)));
        let impaired = workload.pods.iter().find_map(|one| pods::impaired_fencing(subject, one));
        found.extend(impaired.or_else(|| {
            workload.lost.iter().find_map(|one| {
                Some(pods::impaired_fencing(subject, one)?.on_machine(pod::node_name(one)?))
            })
        }));
    }
    found
}

fn group<'a>(observed: &'a Observations, nodes: &Nodes<'_>) -> BTreeMap<Subject, Workload<'a>> {
    let now = observed.now;
    let mut all: BTreeMap<Subject, Workload<'a>> = BTreeMap::new();
    all.extend(items(&observed.deployments).map(|it| (Subject::of(it), deployment(it, now))));
    all.extend(items(&observed.stateful_sets).map(|it| (Subject::of(it), stateful_set(it, now))));
    all.extend(items(&observed.daemon_sets).map(|it| (Subject::of(it), daemon_set(it, now))));
    let of_job: BTreeMap<Subject, Subject> =
        items(&observed.jobs).map(|job| (Subject::of(job), jobs::subject(job))).collect();
    let mut needed: Vec<&Pod> = items(&observed.pods).filter(|one| pods::needs_pod(one)).collect();
    // Every observer then names the same pod.
    needed.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    for object in needed {
        let owner = owner(object);
        let workload = all.entry(of_job.get(&owner).cloned().unwrap_or(owner)).or_default();
        let is_lost = pod::is_presumed_unready(object)
            || pod::node_name(object).is_some_and(|name| is_down(nodes, name));
        if is_lost && (pod::is_deleting(object) || !pod::is_terminal(object)) {
            workload.lost.push(object);
        } else {
            workload.pods.push(object);
        }
    }
    all
}

/// A Deployment's ReplicaSet is named after it and the template's hash, so none has to be read.
fn owner(object: &Pod) -> Subject {
    let meta = &object.metadata;
    let Some(owner) = pod::controller_of(meta) else { return Subject::of(object) };
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    let hash = meta.labels.as_ref().and_then(|labels| labels.get("pod-template-hash"));
    match hash.and_then(|hash| owner.name.strip_suffix(hash.as_str())?.strip_suffix('-')) {
        Some(name) if owner.kind == "ReplicaSet" => Subject::new("Deployment", namespace, name),
        _ => Subject::new(&owner.kind, namespace, &owner.name),
    }
}

fn condition<'a>(of: &'a Deployment, kind: &str, status: &str) -> Option<&'a DeploymentCondition> {
    let all = of.status.as_ref()?.conditions.as_ref()?;
    all.iter()
        .find(|one| one.type_.as_deref() == Some(kind) && one.status.as_deref() == Some(status))
}

fn message(condition: &DeploymentCondition) -> &str {
    condition.message.as_deref().unwrap_or_default()
}

fn rolled_back(object: &Deployment, now: Timestamp) -> Option<Finding> {
    let report = condition(object, rollback::CONDITION, "True")?;
    (!has_lasted(report.last_transition_time.as_ref(), ROLLBACK_SECONDS, now)).then(|| {
        let text = format!("was rolled back: {}", message(report));
        about(&codes::ROLLOUT_ROLLED_BACK, &Subject::of(object), &text)
    })
}

fn deployment<'a>(object: &Deployment, now: Timestamp) -> Workload<'a> {
    let desired = object.spec.replicas.unwrap_or(1);
    let ready = object.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0);
    let refused = condition(object, "ReplicaFailure", "True").and_then(|it| {
        let found = obstacle::of_replica_failure(it.reason.as_deref().unwrap_or(""), message(it));
        let is_waiting = found.outlook == Outlook::Pending;
        let grace = if is_waiting { STARTING_SECONDS } else { FAILING_SECONDS };
        let since = it.last_transition_time.as_ref();
        has_lasted(since, grace, now).then(|| format!("it {}", found.text))
    });
    let stalled = condition(object, "Progressing", "False")
        .map(|it| format!("its rollout is stuck: {}", message(it)));
    Workload {
        counts: Some((ready, desired)),
        complaint: refused.or(stalled),
        ..Workload::default()
    }
}

fn stateful_set<'a>(object: &StatefulSet, now: Timestamp) -> Workload<'a> {
    let desired = object.spec.replicas.unwrap_or(1);
    let ready = object.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0);
    // It creates the next pod only when the others are available.
    let lacks_pods = object.status.as_ref().is_some_and(|status| {
        status.replicas < desired
            && status.available_replicas.unwrap_or(0) == status.replicas
            && is_settled(&object.metadata, status.observed_generation, now)
    });
    Workload { counts: Some((ready, desired)), lacks_pods, ..Workload::default() }
}

fn daemon_set<'a>(object: &DaemonSet, now: Timestamp) -> Workload<'a> {
    let Some(status) = &object.status else { return Workload::default() };
    let desired = status.desired_number_scheduled;
    let lacks_pods = status.current_number_scheduled < desired
        && is_settled(&object.metadata, status.observed_generation, now);
    Workload { counts: Some((status.number_ready, desired)), lacks_pods, ..Workload::default() }
}

/// Whether the controller has had its turn.
fn is_settled(meta: &ObjectMeta, observed_generation: Option<i64>, now: Timestamp) -> bool {
    meta.deletion_timestamp.is_none()
        && observed_generation >= meta.generation
        && has_lasted(meta.creation_timestamp.as_ref(), FAILING_SECONDS, now)
}

/// The node that is down and has one of the pod's volumes.
fn awaited_node(object: &Pod, stranded: &Stranded<'_>) -> Option<String> {
    let namespace = object.metadata.namespace.as_deref()?;
    object.spec.as_ref()?.volumes.iter().flatten().find_map(|volume| {
        let claim = volume.persistent_volume_claim.as_ref()?.claim_name.as_str();
        stranded.get(&(namespace, claim)).map(|node| (*node).to_owned())
    })
}

impl Workload<'_> {
    fn active(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().copied().filter(|one| pod::is_active(one))
    }

    fn unavailable(
        &self,
        subject: &Subject,
        stranded: &Stranded<'_>,
        now: Timestamp,
    ) -> Option<Finding> {
        let Some((why, machine)) = self.cause(stranded, now) else {
            return matches!(self.counts, Some((0, 1..)))
                .then(|| about(&codes::WORKLOAD_STARTING, subject, "has no ready pod yet"));
        };
        let is_single = matches!(subject.kind.as_str(), "Pod" | "Job" | "CronJob");
        let (code, state) = match self.counts {
            Some((_, 0)) => return None,
            Some((0, _)) => (&codes::WORKLOAD_DOWN, "is down".to_owned()),
            Some((ready, desired)) => {
                (&codes::WORKLOAD_DEGRADED, format!("has {ready} of {desired} pods ready"))
            }
            None if is_single => (&codes::WORKLOAD_DOWN, "is down".to_owned()),
            None => (&codes::WORKLOAD_DEGRADED, "is degraded".to_owned()),
        };
        let finding = about(code, subject, &format!("{state}: {why}"));
        Some(finding.on_machine(&machine.unwrap_or_default()))
    }

    /// What has kept pods from being ready for too long, and the node whose failure explains it.
    fn cause(&self, stranded: &Stranded<'_>, now: Timestamp) -> Option<(String, Option<String>)> {
        let is_placed = |one: &&Pod| pod::node_name(one).is_some();
        let failure = |one: &Pod| pods::lasting_obstacle(one, now);
        if let Some(why) = self.active().filter(is_placed).find_map(failure) {
            return Some((why, None));
        }
        // A lost pod that has been replaced no longer matters.
        let is_short = self.counts.map(|(ready, desired)| ready < desired);
        let lost = self.lost.iter().copied().find(|one| {
            is_short.unwrap_or_else(|| pod::is_active(one))
                && has_lasted(pods::unready_since(one), FAILING_SECONDS, now)
        });
        if let Some((lost, node)) = lost.and_then(|one| Some((one, pod::node_name(one)?))) {
            let mut why = format!("pod {} is on node {node}, which is not ready", pods::name(lost));
            let outage = pod::condition(lost, pod::NODE_UNAVAILABLE);
            why.extend(outage.and_then(|it| it.message.as_ref()).map(|plan| format!(": {plan}")));
            return Some((why, Some(node.to_owned())));
        }
        // In a rollout, a new pod may wait for the room or the quota of one that starts or stops.
        let is_moving = self.pods.iter().copied().filter(is_placed).any(|one| {
            match &one.metadata.deletion_timestamp {
                Some(deadline) => now.as_second() - deadline.0.as_second() < FAILING_SECONDS,
                None => pod::is_active(one) && !pod::is_ready(one),
            }
        });
        if is_moving {
            return None;
        }
        let unplaced =
            self.active().find_map(|one| Some((failure(one)?, awaited_node(one, stranded))));
        let is_refused =
            self.lacks_pods && self.lost.is_empty() && self.active().all(pod::is_ready);
        let refusal = is_refused.then(|| "its pods are not created; see its events".to_owned());
        unplaced.or_else(|| Some((self.complaint.clone().or(refusal)?, None)))
    }
}
