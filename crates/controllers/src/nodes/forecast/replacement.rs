//! Plays a loss through: when the outage policy gives up each pod, and where the scheduler puts its
//! replacement.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::CSIDriver;
use quorate_objects::{csi, kinds, node, pod, storage, time};
use quorate_registry::Object;
use quorate_registry::quota::TrialCreations;
use quorate_scheduler::snapshot::PodKey;
use quorate_scheduler::{ClusterSnapshot, Outcome, decide};

use super::{Forecaster, Loss, Standstill};
use crate::framework::context::Context;
use crate::nodes::eviction::repels_beyond_node;
use crate::nodes::fencing;
use crate::nodes::health::{self, NodeHealth};
use crate::nodes::mobility::{self, Mobility};
use crate::nodes::outage::{self, Facts, Obstacle, Outage};

/// Why a pod is not replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Blocker {
    Standstill(Standstill),
    DaemonSet,
    NoController,
    /// Holds the outage policy's reason.
    Pinned(String),
    Tolerated,
    /// A StatefulSet's pod keeps its name until its node is known to be off.
    HoldsName,
    /// Holds the PVC whose volume stays attached to the lost node.
    Attached(String),
    /// Holds the message of the scheduler or of a quota.
    NoRoom(String),
}

/// Why a pod stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    NodeLost,
    Preempted,
    LeaseExpired,
}

/// A pod that the loss stops.
pub(super) struct Displaced {
    pub pod: Arc<Pod>,
    pub cause: Cause,
    /// The seconds from the loss until its replacement is placed.
    pub replaced: Result<u64, Blocker>,
}

/// A pod's timetable, in seconds from the loss.
struct Case {
    object: Arc<Object>,
    pod: Arc<Pod>,
    cause: Cause,
    /// When its controller first tries to create a replacement.
    due: Option<u64>,
    /// When it is deleted; it then terminates until it is removed.
    deleted: Option<u64>,
    /// When it is deleted if it turns out to be in its replacement's way.
    deleted_if_obstacle: Option<u64>,
    /// The earliest time at which it is removed once it is deleted.
    removable: Option<u64>,
    /// Whether the quotas have admitted its replacement.
    created: bool,
    /// What keeps a replacement from starting even if it has a node.
    attached: Option<String>,
    replaced: Result<u64, Blocker>,
}

impl Case {
    fn new(object: Arc<Object>, pod: Arc<Pod>, cause: Cause) -> Self {
        Self {
            object,
            pod,
            cause,
            due: None,
            deleted: None,
            deleted_if_obstacle: None,
            removable: None,
            created: false,
            attached: None,
            replaced: Err(Blocker::NoController),
        }
    }

    fn removed(&self) -> Option<u64> {
        Some(self.deleted?.max(self.removable?))
    }

    fn is_waiting(&self, now: u64) -> bool {
        self.replaced.is_err() && self.due.is_some_and(|due| due <= now)
    }
}

fn controller_kind(object: &Pod) -> Option<&str> {
    pod::controller_of(&object.metadata).map(|owner| owner.kind.as_str())
}

/// The active pods of a node.
pub(super) fn pods_on(context: &Context, node: &str) -> Vec<(Arc<Object>, Arc<Pod>)> {
    let all = context.registry().cache().pods_on(node).into_iter();
    let all = all.filter_map(|object| Some((Arc::clone(&object), object.typed::<Pod>().ok()?)));
    all.filter(|(_, object)| pod::is_active(object)).collect()
}

/// The pod that a controller would create in place of this one.
pub(super) fn successor(object: &Pod) -> Pod {
    let mut new = Pod { status: None, ..object.clone() };
    new.metadata.uid.get_or_insert_default().push_str("-successor");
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

/// The node as the lifecycle controller would mark it.
fn unreachable(object: &Node) -> Node {
    let mut lost = object.clone();
    if let Some(taints) = health::taints(object, NodeHealth::Unreachable) {
        lost.spec.get_or_insert_default().taints = Some(taints);
    }
    if let Some(ready) = health::condition(object, NodeHealth::Unreachable) {
        let conditions = lost.status.get_or_insert_default().conditions.get_or_insert_default();
        conditions.retain(|condition| condition.type_ != node::READY);
        conditions.push(ready);
    }
    lost
}

/// A PVC of the pod whose CSI volume is attached to one node at a time.
fn attached_claim(context: &Context, object: &Pod) -> Option<String> {
    let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
    storage::claims_of(&successor(object)).find_map(|(_, name)| {
        let claim = context.get::<PersistentVolumeClaim>(namespace, &name)?;
        let volume = context.get::<PersistentVolume>("", storage::volume_of(&claim)?)?;
        let driver = context.get::<CSIDriver>("", &csi::source(&volume)?.driver);
        (csi::needs_attachment(driver.as_deref()) && !csi::is_multi_node(&volume)).then_some(name)
    })
}

/// Applies the outage policy to a pod of a lost node.
fn plan(cluster: &Forecaster, lost: &Node, outage: &Outage<'_>, mut case: Case) -> Case {
    let (context, options, object) = (&cluster.context, &cluster.options, Arc::clone(&case.pod));
    let mut facts = Facts {
        pod: &object,
        mobility: mobility::of(context, &object),
        obstacle: None,
        configured_seconds: options.default_unreachable_seconds,
        fenced_after: fencing::replaced_after(context, &object, lost),
    };
    if let Some(wait) = facts.fenced_after {
        let at = Some(wait.as_secs());
        return Case { due: at, deleted: at, removable: at, ..case };
    }
    let grace = options.node_grace_seconds;
    let after_grace = |seconds: i64| grace.saturating_add(u64::try_from(seconds).unwrap_or(0));
    let verdict = outage::decide(outage, &facts);
    case.deleted = verdict.evict_after.map(after_grace);
    case.removable = Some(grace + options.force_delete_seconds);
    case.attached = attached_claim(context, &object);
    let blocker = match (controller_kind(&object), &facts.mobility) {
        (Some(kind), _) if kind == kinds::DAEMON_SET.kind => Blocker::DaemonSet,
        (None, _) => Blocker::NoController,
        (_, Mobility::Pinned(why)) => Blocker::Pinned(why.clone()),
        _ if verdict.reason == pod::REPLACING => {
            facts.obstacle = Some(Obstacle::OldPod);
            let deleted_if_obstacle = outage::decide(outage, &facts).evict_after.map(after_grace);
            return Case { due: Some(grace), deleted_if_obstacle, ..case };
        }
        _ if case.deleted.is_none() => Blocker::Tolerated,
        (Some(kind), _) if kind == kinds::STATEFUL_SET.kind => Blocker::HoldsName,
        _ => return Case { due: case.deleted, ..case },
    };
    if controller_kind(&object) == Some(kinds::STATEFUL_SET.kind) {
        case.removable = None;
    }
    Case { replaced: Err(blocker), ..case }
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
    match loss.standstill {
        Some(standstill) => run.stand_still(standstill, loss),
        None => run.play(),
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
    /// Only fencing goes on in a mass outage. Without a quorum, fenced pods stop on every node.
    fn stand_still(&mut self, standstill: Standstill, loss: &Loss<'_>) {
        let context = &self.cluster.context;
        let is_fenced = |it: &Pod| quorate_objects::fencing::lease(&it.metadata).is_some();
        let has_quorum = standstill != Standstill::NoQuorum;
        for case in &mut self.cases {
            if !(has_quorum && is_fenced(&case.pod)) {
                let kept = Case::new(Arc::clone(&case.object), Arc::clone(&case.pod), case.cause);
                let replaced = match &case.replaced {
                    Err(Blocker::DaemonSet) => Err(Blocker::DaemonSet),
                    _ => Err(Blocker::Standstill(standstill)),
                };
                *case = Case { replaced, ..kept };
            }
        }
        if has_quorum {
            return self.play();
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
            let mut tried = BTreeSet::new();
            loop {
                self.delete_old_pods(next);
                let priority = |index: &usize| {
                    let spec = self.cases[*index].pod.spec.as_ref();
                    std::cmp::Reverse(spec.and_then(|spec| spec.priority).unwrap_or_default())
                };
                let waiting = (0..self.cases.len()).filter(|it| self.cases[*it].is_waiting(next));
                let Some(index) = waiting.filter(|it| !tried.contains(it)).min_by_key(priority)
                else {
                    break;
                };
                tried.insert(index);
                self.replace(index, next);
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
        let is_successor = |case: &&mut Case| PodKey::of(&successor(&case.pod)) == *victim;
        if let Some(case) = self.cases.iter_mut().find(is_successor) {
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
