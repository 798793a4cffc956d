//! Plays a loss through: deletes the old pods by their timetables, and has the quotas and the scheduler
//! decide on their replacements.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::{kinds, pod, time};
use quorate_registry::Object;
use quorate_registry::quota::TrialCreations;
use quorate_scheduler::snapshot::PodKey;
use quorate_scheduler::{ClusterSnapshot, Outcome, decide};

use super::timetable::{Blocker, Case, Cause, controller_kind, plan, unreachable};
use super::{Forecaster, Loss, Standstill};
use crate::framework::Context;
use crate::nodes::eviction::repels_beyond_node;
use crate::nodes::outage::Outage;

/// Appended to a pod's uid to make that of its replacement.
const SUCCESSOR: &str = "-successor";

/// A pod that the loss stops.
pub(super) struct Displaced {
    pub pod: Arc<Pod>,
    pub cause: Cause,
    /// The seconds from the loss until its replacement is placed.
    pub replaced: Result<u64, Blocker>,
}

/// The active pods of a node.
pub(crate) fn pods_on(context: &Context, node: &str) -> Vec<(Arc<Object>, Arc<Pod>)> {
    let all = context.registry().cache().pods_on(node).into_iter();
    let all = all.filter_map(|object| Some((Arc::clone(&object), object.typed::<Pod>().ok()?)));
    all.filter(|(_, object)| pod::is_active(object)).collect()
}

/// The pod that a controller would create in place of this one.
pub(super) fn successor(object: &Pod) -> Pod {
    let mut new = Pod { status: None, ..object.clone() };
    new.metadata.uid.get_or_insert_default().push_str(SUCCESSOR);
    if let Some(spec) = &mut new.spec {
        spec.node_name = None;
        // It gets new ephemeral volumes.
        spec.volumes.iter_mut().for_each(|all| all.retain(|volume| volume.ephemeral.is_none()));
    }
    new
}

/// Schedules a new pod, and returns the pods that it preempts.
pub(super) fn place(
    cluster: &Forecaster,
    snapshot: &mut ClusterSnapshot,
    new: &Pod,
) -> Result<Vec<PodKey>, String> {
    let decision = decide(snapshot, &cluster.options.scheduler.policy, new);
    let (node, victims) = match (decision.outcome, decision.preemption) {
        (Outcome::Node(node), _) => (node, Vec::new()),
        (_, Some(preemption)) => (preemption.node, preemption.victims),
        (Outcome::Unschedulable(why), None) => return Err(why.to_string()),
    };
    for victim in &victims {
        snapshot.remove_pod(victim);
    }
    let class = snapshot.class_of(new);
    snapshot.assume(PodKey::of(new), &class, &node);
    Ok(victims)
}

/// The pods that the loss stops, and what becomes of each.
pub(super) fn simulate(cluster: &Forecaster, loss: &Loss<'_>) -> Vec<Displaced> {
    let context = &cluster.context;
    let mut run = Run {
        cluster,
        snapshot: cluster.snapshot.clone(),
        quotas: TrialCreations::default(),
        cases: Vec::new(),
        removed: BTreeSet::new(),
    };
    for (name, object) in loss.machines.iter().filter_map(|it| cluster.nodes.get_key_value(it)) {
        let lost = unreachable(object);
        run.snapshot.set_node(&lost);
        let Some(outage) = Outage::of(&lost) else { continue };
        // In an outage that has already begun, the replacements exist.
        let pods = pods_on(context, name).into_iter().filter(|(_, it)| !pod::is_being_replaced(it));
        let cases = pods.map(|(object, typed)| Case::new(object, typed, Cause::NodeLost));
        run.cases.extend(cases.map(|case| plan(cluster, &lost, &outage, case)));
    }
    run.stand_still(loss);
    if loss.has_quorum {
        run.play();
    }
    let displaced = |case: Case| Displaced {
        replaced: case
            .replaced
            .and_then(|at| case.attached.map(Blocker::Attached).map_or(Ok(at), Err)),
        pod: case.pod,
        cause: case.cause,
    };
    run.cases.into_iter().map(displaced).collect()
}

struct Run<'a> {
    cluster: &'a Forecaster,
    snapshot: ClusterSnapshot,
    quotas: TrialCreations,
    cases: Vec<Case>,
    /// The indexes of the cases whose old pod is gone.
    removed: BTreeSet<usize>,
}

impl Run<'_> {
    /// Only fencing goes on under the brake. Without a quorum, fenced pods stop on every node.
    fn stand_still(&mut self, loss: &Loss<'_>) {
        let context = &self.cluster.context;
        let is_fenced = |it: &Pod| quorate_objects::fencing::lease(&it.metadata).is_some();
        let standstill =
            if loss.has_quorum { Standstill::MassOutage } else { Standstill::NoQuorum };
        for case in &mut self.cases {
            let is_held = pod::node_name(&case.pod).is_some_and(|name| loss.held.contains(name));
            if !loss.has_quorum || (is_held && !is_fenced(&case.pod)) {
                let kept = Case::new(Arc::clone(&case.object), Arc::clone(&case.pod), case.cause);
                let replaced = match &case.replaced {
                    Err(Blocker::DaemonSet) => Err(Blocker::DaemonSet),
                    _ => Err(Blocker::Standstill(standstill)),
                };
                *case = Case { replaced, ..kept };
            }
        }
        if loss.has_quorum {
            return;
        }
        let others = self.cluster.nodes.keys().filter(|name| !loss.machines.contains(*name));
        for (object, typed) in others.flat_map(|name| pods_on(context, name)) {
            if is_fenced(&typed) {
                let replaced = Err(Blocker::Standstill(standstill));
                self.cases.push(Case { replaced, ..Case::new(object, typed, Cause::LeaseExpired) });
            }
        }
    }

    /// Visits each time at which a pod is deleted, removed or due to be replaced.
    fn play(&mut self) {
        let mut now = None;
        loop {
            let times = self.cases.iter().flat_map(|case| [case.due, case.deleted, case.removed()]);
            let Some(next) = times.flatten().filter(|at| Some(*at) > now).min() else { return };
            now = Some(next);
            // Preemption adds cases, which get their turn in a further pass.
            let mut tried = 0;
            while tried < self.cases.len() {
                self.delete_old_pods(next);
                let untried = tried..self.cases.len();
                tried = untried.end;
                let mut waiting: Vec<_> =
                    untried.filter(|it| self.cases[*it].is_waiting(next)).collect();
                waiting.sort_by_key(|index| {
                    let spec = self.cases[*index].pod.spec.as_ref();
                    Reverse(spec.and_then(|spec| spec.priority).unwrap_or_default())
                });
                for index in waiting {
                    self.replace(index, next);
                }
            }
        }
    }

    fn delete_old_pods(&mut self, now: u64) {
        let cache = self.cluster.context.registry().cache();
        for (index, case) in self.cases.iter_mut().enumerate() {
            if case.removed().is_some_and(|at| at <= now) {
                if self.removed.insert(index) {
                    self.snapshot.remove_pod(&PodKey::of(&case.pod));
                    self.quotas.release(cache, &case.object);
                }
            } else if case.deleted.is_some_and(|at| at <= now) && !pod::is_deleting(&case.pod) {
                Arc::make_mut(&mut case.pod).metadata.deletion_timestamp = Some(time::now());
                self.snapshot.set_pod(&case.pod);
            }
        }
    }

    fn replace(&mut self, index: usize, now: u64) {
        let (context, case) = (&self.cluster.context, &mut self.cases[index]);
        let cache = context.registry().cache();
        if !case.created {
            if let Err(refusal) = self.quotas.create(cache, &case.object) {
                case.replaced = Err(Blocker::NoRoom(refusal));
                case.deleted = case.deleted.or(case.deleted_if_obstacle);
                return;
            }
            case.created = true;
        }
        let mut new = successor(&case.pod);
        new.metadata.deletion_timestamp = None;
        let victims = match place(self.cluster, &mut self.snapshot, &new) {
            Ok(victims) => victims,
            Err(why) => {
                case.replaced = Err(Blocker::NoRoom(why));
                if repels_beyond_node(&case.pod) {
                    case.deleted = case.deleted.or(case.deleted_if_obstacle);
                }
                return;
            }
        };
        case.replaced = Ok(now);
        // The old pod is deleted once the new one is Ready, so after the others have been placed.
        let ready = now.saturating_add(1);
        case.deleted = Some(case.deleted.map_or(ready, |at| at.min(ready)));
        victims.iter().for_each(|victim| self.preempt(victim, now));
    }

    fn preempt(&mut self, victim: &PodKey, now: u64) {
        if let Some(uid) = victim.uid.strip_suffix(SUCCESSOR)
            && let Some(case) = self.cases.iter_mut().find(|case| case.object.uid() == uid)
        {
            case.replaced = Err(Blocker::NoRoom("a pod of higher priority takes its place".into()));
            case.due = Some(now.saturating_add(1));
            return;
        }
        let cache = self.cluster.context.registry().cache();
        let Some(object) = cache.get(&kinds::POD, &victim.namespace, &victim.name) else { return };
        let Ok(typed) = object.typed::<Pod>() else { return };
        let at = Some(now);
        let (due, blocker) = match controller_kind(&typed) {
            Some(kind) if kind == kinds::DAEMON_SET.kind => (None, Blocker::DaemonSet),
            kind => (kind.and(at), Blocker::NoController),
        };
        let case = Case::new(object, typed, Cause::Preempted);
        self.cases.push(Case { due, deleted: at, removable: at, replaced: Err(blocker), ..case });
    }
}
