//! Outage policy: decides what happens to a pod whose node is unreachable, shutting down or without
//! its container runtime, and words that decision for users. No I/O.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use quorate_objects::node::{self, UNREACHABLE};
use quorate_objects::{kinds, pod};

use super::mobility::Mobility;
use super::{NOT_READY, taints_of};
use crate::framework::controller_key;

/// How long a pod without a toleration waits for its node: Kubernetes' default.
const TOLERATION_SECONDS: u64 = 300;

/// What is wrong with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Unreachable,
    /// Its agent is stopping the pods, because the machine or its container runtime is going down.
    ShuttingDown,
    /// The container runtime is unresponsive, but containers may still be running.
    RuntimeDown,
}

/// A node's fault, and the NoExecute taint that the lifecycle controller has set for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage<'a> {
    pub fault: Fault,
    pub taint: &'a Taint,
    node: &'a str,
}

impl<'a> Outage<'a> {
    pub fn of(object: &'a Node) -> Option<Self> {
        let find = |key| taints_of(object).iter().find(|t| t.key == key && t.effect == "NoExecute");
        let taint = find(UNREACHABLE).or_else(|| find(NOT_READY))?;
        let fault = match taint.key.as_str() {
            UNREACHABLE => Fault::Unreachable,
            _ if node::is_shutting_down(object) => Fault::ShuttingDown,
            _ => Fault::RuntimeDown,
        };
        Some(Self { fault, taint, node: object.metadata.name.as_deref().unwrap_or_default() })
    }

    fn describe(&self) -> String {
        let state = match self.fault {
            Fault::Unreachable => "is unreachable",
            Fault::ShuttingDown => "is shutting down",
            Fault::RuntimeDown => "cannot reach its container runtime",
        };
        format!("Node {} {state}.", self.node)
    }
}

/// Why a replacement cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The replacement fits on no node.
    Unschedulable,
    /// The old pod itself may block the replacement, through a quota or anti-affinity.
    OldPod,
}

/// What the policy knows about a pod.
pub(super) struct Facts<'a> {
    pub pod: &'a Pod,
    pub mobility: Mobility,
    pub obstacle: Option<Obstacle>,
    /// `--default-unreachable-toleration-seconds`, if the operator has set it.
    pub configured_seconds: Option<u64>,
    /// If fencing replaces the pod: how long after the last renewal of its lease.
    pub fenced_after: Option<Duration>,
    /// Its successor starts only once it is known to have stopped.
    pub awaited: bool,
}

/// The decision for one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    /// The reason of the pod's [`pod::NODE_UNAVAILABLE`] condition.
    pub reason: &'static str,
    /// The condition's message, which does not change while the decision stands.
    pub message: String,
    /// Seconds from the taint to the eviction; `None`: the pod is not evicted.
    pub evict_after: Option<i64>,
}

/// The pod's `tolerationSeconds` for a taint. `None` if the pod does not tolerate it, `Some(None)`
/// if it tolerates it indefinitely.
pub(super) fn tolerated_seconds(object: &Pod, taint: &Taint) -> Option<Option<i64>> {
    let all = object.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
    let matching: Vec<_> = all.filter(|toleration| pod::tolerates(toleration, taint)).collect();
    // As in Kubernetes, a toleration with a limit overrides one without.
    (!matching.is_empty()).then(|| matching.iter().filter_map(|t| t.toleration_seconds).min())
}

pub(super) fn decide(outage: &Outage<'_>, facts: &Facts<'_>) -> Verdict {
    let (reason, evict_after, text) = choose(outage, facts);
    let when = evict_after.map(|seconds| {
        let added = outage.taint.time_added.as_ref().map(|time| time.0);
        let at = added.and_then(|at| at.checked_add(SignedDuration::from_secs(seconds)).ok());
        let at = at.map(|at: Timestamp| format!(", at {at:.0}")).unwrap_or_default();
        format!(" Unless the node recovers, the pod is evicted after {seconds} s{at}.")
    });
    let message = format!("{} {text}{}", outage.describe(), when.unwrap_or_default());
    Verdict { reason, message, evict_after }
}

fn choose(outage: &Outage<'_>, facts: &Facts<'_>) -> (&'static str, Option<i64>, String) {
    // An eviction could start a replacement before the lease has expired.
    if let Some(wait) = facts.fenced_after {
        let text = format!(
            "The pod is fenced: it stops when its lease expires, and is replaced {} s after the \
             node last renewed that.",
            wait.as_secs_f64()
        );
        return ("Fencing", None, text);
    }
    let holds_name = controller_key(&kinds::STATEFUL_SET, &facts.pod.metadata).is_some();
    let fenced =
        format!("If the machine is gone for good, run `quorate delete node {}`.", outage.node);
    if pod::is_deleting(facts.pod) {
        let text = if holds_name && outage.fault == Fault::Unreachable {
            format!("The pod keeps its name until the node confirms that it has stopped. {fenced}")
        } else if facts.awaited {
            format!("The pod keeps its data until the node confirms that it has stopped. {fenced}")
        } else if outage.fault == Fault::Unreachable {
            "The pod is deleted. It is listed until the node confirms that, or has been unreachable \
             for 5 minutes."
                .to_owned()
        } else {
            "The pod is being deleted.".to_owned()
        };
        return ("Terminating", None, text);
    }
    if let Some(seconds) = tolerated_seconds(facts.pod, outage.taint) {
        return ("Tolerated", seconds, format!("The pod tolerates {}.", outage.taint.key));
    }
    let wait = |seconds: u64| Some(i64::try_from(seconds).unwrap_or(i64::MAX));
    if let Some(seconds) = facts.configured_seconds.filter(|_| outage.fault != Fault::ShuttingDown)
    {
        // Evicting sooner would gain nothing: no replacement can start, or none is needed.
        let slow = holds_name || outage.fault == Fault::RuntimeDown;
        let seconds = if slow { seconds.max(TOLERATION_SECONDS) } else { seconds };
        let text = "The masters have --default-unreachable-toleration-seconds set.";
        return ("Waiting", wait(seconds), text.to_owned());
    }
    // A replacement that tolerates the node's state could be placed on that node again.
    let no_schedule = Taint { effect: "NoSchedule".to_owned(), ..outage.taint.clone() };
    let why = match &facts.mobility {
        Mobility::Pinned(why) => {
            let text = format!("The pod waits for it and is not evicted, because {why}.");
            let remedy = (outage.fault == Fault::Unreachable).then(|| format!(" {fenced}"));
            return ("Pinned", None, text + &remedy.unwrap_or_default());
        }
        Mobility::Exclusive(why) => why,
        Mobility::Replaceable if outage.fault == Fault::RuntimeDown => "it may still be serving",
        Mobility::Replaceable if tolerated_seconds(facts.pod, &no_schedule).is_some() => {
            "its tolerations would allow the replacement on the same node"
        }
        Mobility::Replaceable => return replace(facts.obstacle, wait(TOLERATION_SECONDS)),
    };
    ("Waiting", wait(TOLERATION_SECONDS), format!("The pod is not replaced yet, because {why}."))
}

fn replace(obstacle: Option<Obstacle>, wait: Option<i64>) -> (&'static str, Option<i64>, String) {
    let (reason, evict_after, text) = match obstacle {
        None => (
            pod::REPLACING,
            None,
            "A replacement is starting. The pod is deleted once that is Ready, and stays if the \
             node recovers first.",
        ),
        Some(Obstacle::Unschedulable) => (
            pod::REPLACEMENT_BLOCKED,
            None,
            "Its replacement fits on no node. The pod stays until a replacement is Ready.",
        ),
        Some(Obstacle::OldPod) => (
            pod::REPLACEMENT_BLOCKED,
            wait,
            "Its replacement cannot start, perhaps because of this pod's quota or anti-affinity.",
        ),
    };
    (reason, evict_after, text.to_owned())
}

#[cfg(test)]
#[path = "outage_test.rs"]
mod tests;
