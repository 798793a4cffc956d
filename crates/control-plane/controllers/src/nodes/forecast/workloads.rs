//! Findings about workloads: which lose all of their replicas, and which do not get them all back.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::{kinds, pod, time};

use super::Standstill;
use super::finding::{Finding, FindingKind};
use super::replacement::Displaced;
use super::timetable::{Blocker, Cause};
use crate::framework::context::{self, Context};

const FENCE: &str =
    "add the annotation quorate.dev/fencing to its pods (docs/reference/fencing.md)";

/// `NAMESPACE/KIND/NAME` of the pod's Deployment or other controller, or else of the pod.
pub(crate) fn workload_of(context: &Context, object: &Pod) -> String {
    let set = context::owner::<ReplicaSet>(context, object);
    let above = set.as_ref().and_then(|set| pod::controller_of(&set.metadata));
    let (kind, name) = match above.or_else(|| pod::controller_of(&object.metadata)) {
        Some(owner) => (owner.kind.to_lowercase(), owner.name.as_str()),
        None => ("pod".to_owned(), object.metadata.name.as_deref().unwrap_or_default()),
    };
    format!("{}/{kind}/{name}", object.metadata.namespace.as_deref().unwrap_or_default())
}

/// The number of ready replicas of each workload.
pub(super) struct Replicas(HashMap<String, usize>);

impl Replicas {
    pub fn count(context: &Context) -> Self {
        let mut ready = HashMap::new();
        for object in context.as_known(context.list::<Pod>(None)) {
            if pod::is_active(&object) && pod::is_ready(&object) {
                *ready.entry(workload_of(context, &object)).or_default() += 1;
            }
        }
        Self(ready)
    }

    pub fn findings(&self, context: &Context, displaced: &[Displaced]) -> Vec<Finding> {
        let already_lost = context.registry().cache().lost_nodes();
        let serves = |one: &&Displaced| {
            pod::is_ready(&one.pod)
                && pod::node_name(&one.pod).is_some_and(|node| !already_lost.contains(node))
        };
        let mut workloads = BTreeMap::<String, Vec<&Displaced>>::new();
        for one in displaced.iter().filter(serves) {
            workloads.entry(workload_of(context, &one.pod)).or_default().push(one);
        }
        let judge = |(name, stopped): (String, Vec<&Displaced>)| {
            let ready = self.0.get(&name).copied().unwrap_or_default().max(stopped.len());
            finding(name, ready, &stopped)
        };
        workloads.into_iter().filter_map(judge).collect()
    }
}

fn finding(name: String, ready: usize, stopped: &[&Displaced]) -> Option<Finding> {
    let first = stopped.first()?;
    let blockers: Vec<&Blocker> =
        stopped.iter().filter_map(|it| it.replaced.as_ref().err()).collect();
    let replicas_lost = blockers.len();
    if stopped.len() < ready {
        // A DaemonSet needs no pod for a machine that is gone.
        let blocker = blockers.iter().find(|it| ***it != Blocker::DaemonSet)?;
        let (why, remedy) = explain(blocker);
        let message =
            format!("is left with {} of {ready} ready replicas: {why}", ready - replicas_lost);
        let finding = Finding::new(FindingKind::Degraded, name, message, remedy);
        return Some(Finding { replicas_lost, ..finding });
    }
    let what = match (first.cause, ready) {
        (Cause::Preempted, _) => "is preempted by a replacement of higher priority".to_owned(),
        (Cause::LeaseExpired, _) => "stops when its fencing lease expires".to_owned(),
        (Cause::NodeLost, 1) => "loses its only ready replica".to_owned(),
        (Cause::NodeLost, all) => format!("loses all {all} ready replicas"),
    };
    let recovery_seconds = stopped.iter().filter_map(|it| it.replaced.clone().ok()).min();
    let is_job =
        pod::controller_of(&first.pod.metadata).is_some_and(|it| it.kind == kinds::JOB.kind);
    let (message, remedy) = match (recovery_seconds, blockers.first().map(|it| explain(it))) {
        (None, Some((why, remedy))) => (format!("{what}, and stays down: {why}"), remedy),
        (seconds, blocked) => {
            let after = time::duration(i64::try_from(seconds?).unwrap_or(i64::MAX));
            let rest = blocked.map(|(why, _)| format!(". {replicas_lost} would not return: {why}"));
            let text = format!("{what}, and is replaced after {after}{}", rest.unwrap_or_default());
            (text, shorten_outage(first, ready, is_job, seconds?))
        }
    };
    Some(Finding {
        // A Job that runs again is only late.
        critical: !(is_job && replicas_lost == 0),
        recovery_seconds,
        replicas_lost,
        ..Finding::new(FindingKind::Outage, name, message, remedy)
    })
}

/// How long a fenced pod takes to be replaced, by default.
const FENCING_SECONDS: u64 = 15;

/// The remedy for an outage that ends by itself.
fn shorten_outage(first: &Displaced, ready: usize, is_job: bool, seconds: u64) -> &'static str {
    if first.cause == Cause::Preempted {
        "add capacity, or raise its priority"
    } else if is_job {
        "if that is too late, give its pods a shorter toleration of node.kubernetes.io/unreachable"
    } else if ready > 1 {
        "spread the replicas with a topologySpreadConstraint on kubernetes.io/hostname or topology.kubernetes.io/zone"
    } else if quorate_objects::fencing::lease(&first.pod.metadata).is_some() {
        "its clients must retry for that long"
    } else if seconds <= FENCING_SECONDS {
        "run two or more replicas"
    } else {
        "run two or more replicas; if it must run only once, fencing replaces it after 15 s (docs/reference/fencing.md)"
    }
}

/// Why a pod is not replaced, and the remedy.
fn explain(blocker: &Blocker) -> (String, &'static str) {
    let (why, remedy) = match blocker {
        Blocker::Standstill(Standstill::NoQuorum) => {
            ("nothing is replaced without a quorum", "keep a majority of the masters")
        }
        Blocker::Standstill(Standstill::MassOutage) => (
            "nothing is replaced while most nodes of its zone or the cluster are unreachable",
            "add nodes, or delete the lost ones with `quorate delete node`",
        ),
        Blocker::DaemonSet => ("it runs on no other node", "let it select more nodes"),
        Blocker::NoController => ("no controller recreates it", "run it in a Deployment"),
        Blocker::Pinned(why) => (
            why.as_str(),
            "let it run on other nodes too, with its data on shared storage (docs/storage.md)",
        ),
        Blocker::Tolerated => (
            "it tolerates an unreachable node without a limit",
            "give that toleration a tolerationSeconds",
        ),
        Blocker::HoldsData => {
            ("its pod may still write to its data until its node is known to be off", FENCE)
        }
        Blocker::HoldsName => {
            ("a StatefulSet's pod is not recreated until its node is known to be off", FENCE)
        }
        Blocker::Attached(claim) => {
            return (
                format!("the volume of the PVC {claim} stays attached to the lost node"),
                FENCE,
            );
        }
        Blocker::NoRoom(why) => {
            return (
                format!("a replacement fits nowhere ({})", why.trim_end_matches('.')),
                "add a node, or relax the requests, constraints or quota that the message names",
            );
        }
    };
    (why.to_owned(), remedy)
}
