//! The timetable of a pod on a lost node: when the outage policy gives it up, or why it never does.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::CSIDriver;
use quorate_objects::{csi, kinds, node, pod, storage};
use quorate_registry::{Object, succession};

use super::{Forecaster, Standstill};
use crate::framework::Context;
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
    /// The same for the data of a `Recreate` Deployment.
    HoldsData,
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

/// A pod's timetable, in seconds from the loss.
pub(super) struct Case {
    pub object: Arc<Object>,
    pub pod: Arc<Pod>,
    pub cause: Cause,
    /// When its controller first tries to create a replacement.
    pub due: Option<u64>,
    /// When it is deleted; it then terminates until it is removed.
    pub deleted: Option<u64>,
    /// When it is deleted if it turns out to be in its replacement's way.
    pub deleted_if_obstacle: Option<u64>,
    /// The earliest time at which it is removed once it is deleted.
    pub removable: Option<u64>,
    /// Whether the quotas have admitted its replacement.
    pub created: bool,
    /// What keeps a replacement from starting even if it has a node.
    pub attached: Option<String>,
    pub replaced: Result<u64, Blocker>,
}

impl Case {
    pub fn new(object: Arc<Object>, pod: Arc<Pod>, cause: Cause) -> Self {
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

    pub fn removed(&self) -> Option<u64> {
        Some(self.deleted?.max(self.removable?))
    }

    pub fn is_waiting(&self, now: u64) -> bool {
        self.replaced.is_err() && self.due.is_some_and(|due| due <= now)
    }
}

pub(super) fn controller_kind(object: &Pod) -> Option<&str> {
    pod::controller_of(&object.metadata).map(|owner| owner.kind.as_str())
}

/// The node as the lifecycle controller would mark it.
pub(super) fn unreachable(object: &Node) -> Node {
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
    // A replacement gets new ephemeral volumes.
    let volumes = object.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref()).find_map(|source| {
        let name = source.claim_name.clone();
        let claim = context.get::<PersistentVolumeClaim>(namespace, &name)?;
        let volume = context.get::<PersistentVolume>("", storage::volume_of(&claim)?)?;
        let driver = context.get::<CSIDriver>("", &csi::source(&volume)?.driver);
        let attached = csi::needs_attachment(driver.as_deref()) && !csi::is_multi_node(&volume);
        (attached || csi::is_disk(&volume)).then_some(name)
    })
}

/// Applies the outage policy to a pod of a lost node.
pub(super) fn plan(cluster: &Forecaster, lost: &Node, outage: &Outage<'_>, mut case: Case) -> Case {
    let (context, options, object) = (&cluster.context, &cluster.options, Arc::clone(&case.pod));
    let mut facts = Facts {
        pod: &object,
        mobility: mobility::of(context, &object),
        obstacle: None,
        awaited: succession::is_awaited(context.registry(), &object),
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
        _ if facts.awaited => Blocker::HoldsData,
        _ => return Case { due: case.deleted, ..case },
    };
    if facts.awaited || controller_kind(&object) == Some(kinds::STATEFUL_SET.kind) {
        case.removable = None;
    }
    Case { replaced: Err(blocker), ..case }
}
