//! Succession: the only replica of a `Recreate` Deployment is not created while a predecessor may
//! still write to its data. The agents guard against containers whose pod no longer exists.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use parking_lot::Mutex;
use quorate_objects::pod_data::{self, Data};
use quorate_objects::{csi, kinds, node, pod, storage};
use quorate_registry::Object;
use tokio::time::Instant;

use crate::framework::context::{Context, controller_key, owner};

/// The time for an agent to learn of a deletion and to kill a container.
const KILL_MARGIN: Duration = Duration::from_secs(5);
/// Limits the wait for a force-deleted pod, which no command can shorten.
const MAX_GRACE_SECONDS: u64 = 3600;
/// How many force-deleted pods of a namespace are remembered.
const MAX_FORCED: usize = 256;

/// Finds predecessors.
#[derive(Default)]
pub(super) struct Succession {
    /// Pods on shared storage that were force-deleted from a ready node, and when it has killed them.
    /// Their successors may run on other nodes, whose agents cannot see that.
    forced: Mutex<Vec<(Arc<Pod>, Instant)>>,
}

impl Succession {
    /// Takes the last state of a pod that was removed.
    pub fn note_removal(&self, context: &Context, object: &Object) {
        if !object.mentions("claimName") && !object.mentions("nfs") {
            return;
        }
        let Ok(gone) = object.typed::<Pod>() else { return };
        if !is_replica(&gone)
            || !runs_on_ready_node(context, &gone)
            || !writes_remotely(context, &gone)
        {
            return;
        }
        let own = gone.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
        let grace = gone.metadata.deletion_grace_period_seconds.or(own).unwrap_or_default();
        let wait = Duration::from_secs(grace.unsigned_abs().min(MAX_GRACE_SECONDS)) + KILL_MARGIN;
        let (mut forced, now) = (self.forced.lock(), Instant::now());
        forced.retain(|(_, until)| *until > now);
        let same =
            forced.iter().filter(|(one, _)| one.metadata.namespace == gone.metadata.namespace);
        if same.count() < MAX_FORCED {
            forced.push((gone, now + wait));
        }
    }

    /// Why the pod `new` must not be created yet, and what to do.
    pub fn obstacle(&self, context: &Context, new: &Pod) -> Option<String> {
        let data = pod_data::written(new);
        let own = deployment_of(context, new).filter(|one| !data.is_empty() && runs_once(one))?;
        let describe = |old: &Pod| {
            let data = pod_data::contested(&data, old).filter(|_| precedes(context, old, &own))?;
            let (name, node) =
                (old.metadata.name.as_deref()?, pod::node_name(old).unwrap_or("<none>"));
            Some(format!("pod {name} on node {node} may still write to {data}"))
        };
        let pods = context.list::<Pod>(new.metadata.namespace.as_deref());
        let listed = pods.iter().filter(|old| !has_let_go(context, old)).find_map(|old| {
            let (text, node) = (describe(old)?, pod::node_name(old).unwrap_or("NODE"));
            Some(format!(
                "{text}; its successor starts when it has stopped. If that machine is off, run \
                 `quorate delete node {node}`, or taint it out-of-service"
            ))
        });
        listed.or_else(|| {
            let mut forced = self.forced.lock().clone();
            forced.retain(|(old, until)| {
                *until > Instant::now()
                    && node_of(context, old).is_some_and(|one| !node::is_out_of_service(&one))
            });
            let text = forced.iter().find_map(|(old, _)| describe(old))?;
            Some(format!("the force-deleted {text}; its successor starts after its grace period"))
        })
    }
}

/// Whether the pod must stay listed until it is known to have stopped, for its successor's sake.
pub(crate) fn is_awaited(context: &Context, object: &Pod) -> bool {
    if pod::is_terminal(object) || !is_replica(object) || pod_data::written(object).is_empty() {
        return false;
    }
    match deployment_of(context, object) {
        Some(deployment) => runs_once(&deployment),
        // Its Deployment may be created again.
        None => is_abandoned(context, object) && writes_remotely(context, object),
    }
}

fn is_replica(object: &Pod) -> bool {
    controller_key(&kinds::REPLICA_SET, &object.metadata).is_some()
}

fn deployment_of(context: &Context, object: &Pod) -> Option<Arc<Deployment>> {
    owner(context, &*owner::<ReplicaSet>(context, object)?)
}

fn node_of(context: &Context, object: &Pod) -> Option<Arc<Node>> {
    context.get("", pod::node_name(object)?)
}

/// Several replicas share their data on purpose.
fn runs_once(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.strategy.as_ref().and_then(|one| one.type_.as_deref());
    strategy == Some("Recreate") && deployment.spec.replicas.unwrap_or(1) <= 1
}

/// Whether `old` is an earlier pod of the Deployment, perhaps under another name, and not one of a
/// workload that goes on sharing the data.
fn precedes(context: &Context, old: &Pod, own: &Deployment) -> bool {
    deployment_of(context, old).is_some_and(|one| one.metadata.uid == own.metadata.uid)
        || (is_replica(old) && is_abandoned(context, old))
}

/// Whether a replica's workload was deleted or scaled to 0. The pod may not be terminating yet.
fn is_abandoned(context: &Context, object: &Pod) -> bool {
    let Some(set) = owner::<ReplicaSet>(context, object) else { return true };
    controller_key(&kinds::DEPLOYMENT, &set.metadata).is_some()
        && owner::<Deployment>(context, &*set).is_none_or(|one| {
            one.metadata.deletion_timestamp.is_some() || one.spec.replicas == Some(0)
        })
}

fn has_let_go(context: &Context, object: &Pod) -> bool {
    let only_finalizers_remain = object.metadata.deletion_grace_period_seconds == Some(0);
    pod::is_terminal(object) || (only_finalizers_remain && !runs_on_ready_node(context, object))
}

/// Whoever force-deletes a pod from a node that is not ready vouches that it has stopped.
fn runs_on_ready_node(context: &Context, object: &Pod) -> bool {
    let mut states = pod::container_statuses(object).filter_map(|status| status.state.as_ref());
    states.any(|state| state.running.is_some())
        && node_of(context, object).is_some_and(|one| node::is_ready(&one))
}

/// Whether the pod writes to data that other nodes can mount.
fn writes_remotely(context: &Context, object: &Pod) -> bool {
    pod_data::written(object).iter().any(|data| match data {
        Data::Claim { namespace, name } => context
            .get::<PersistentVolumeClaim>(namespace, name)
            .and_then(|claim| context.get::<PersistentVolume>("", storage::volume_of(&claim)?))
            .is_some_and(|one| pod_data::is_network_share(&one) || csi::source(&one).is_some()),
        Data::HostPath(_) => false,
        Data::Nfs { .. } => true,
    })
}

#[cfg(test)]
#[path = "succession_test.rs"]
mod tests;
