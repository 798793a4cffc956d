//! Succession: the only replica of a `Recreate` Deployment is not created while a predecessor may
//! still write to its data. An agent guards against its own containers whose pod no longer exists; a
//! pod whose data other nodes can mount stays listed until it has stopped.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use quorate_objects::pod_data::{self, Data};
use quorate_objects::{Typed, csi, kinds, node, pod, storage};

use crate::registry::Registry;

/// Marks a Job's pod that may be a server, which exits with status 0 when a drain stops it.
pub const RERUN_IF_DELETED: &str = "compose.quorate.dev/rerun-if-deleted";

/// Why the pod `new` must not be created yet, and what to do.
#[must_use]
pub fn obstacle(registry: &Registry, new: &Pod) -> Option<String> {
    let data = pod_data::written(new);
    let own = deployment_of(registry, new).filter(|one| !data.is_empty() && runs_once(one))?;
    let listed = registry.cache().list(&kinds::POD, new.metadata.namespace.as_deref());
    let pods = listed.iter().filter_map(|object| object.typed::<Pod>().ok());
    pods.filter(|old| !has_let_go(registry, old)).find_map(|old| {
        let data = pod_data::contested(&data, &old).filter(|_| precedes(registry, &old, &own))?;
        let (name, node) =
            (old.metadata.name.as_deref()?, pod::node_name(&old).unwrap_or("<none>"));
        Some(format!(
            "pod {name} on node {node} may still write to {data}; its successor starts when it has \
             stopped. If that machine is off, run `quorate delete node {node}`, or taint it \
             out-of-service"
        ))
    })
}

/// Whether not even a forced deletion removes the pod before its agent reports that it has stopped.
pub(crate) fn needs_confirmation(registry: &Registry, object: &Pod) -> bool {
    writes_remotely(registry, object)
        && is_awaited(registry, object)
        && is_on_ready_node(registry, object)
}

/// Whether the pod must stay listed until it is known to have stopped, for its successor's sake.
#[must_use]
pub fn is_awaited(registry: &Registry, object: &Pod) -> bool {
    if pod::is_terminal(object) || pod_data::written(object).is_empty() {
        return false;
    }
    if !is_owned_by::<ReplicaSet>(object) {
        // Such a Job replaces its pod as soon as that is no longer listed.
        let annotations = object.metadata.annotations.as_ref();
        return is_owned_by::<Job>(object)
            && annotations.is_some_and(|all| all.contains_key(RERUN_IF_DELETED));
    }
    match deployment_of(registry, object) {
        Some(deployment) => runs_once(&deployment),
        // Its Deployment may be created again.
        None => is_abandoned(registry, object) && writes_remotely(registry, object),
    }
}

fn deployment_of(registry: &Registry, object: &Pod) -> Option<Arc<Deployment>> {
    owner(registry, &*owner::<ReplicaSet>(registry, object)?)
}

fn is_on_ready_node(registry: &Registry, object: &Pod) -> bool {
    let found = pod::node_name(object).and_then(|name| get::<Node>(registry, "", name));
    found.is_some_and(|one| node::is_ready(&one))
}

/// Several replicas share their data on purpose.
fn runs_once(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.strategy.as_ref().and_then(|one| one.type_.as_deref());
    strategy == Some("Recreate") && deployment.spec.replicas.unwrap_or(1) <= 1
}

/// Whether `old` is an earlier pod of the Deployment, perhaps under another name, and not one of a
/// workload that goes on sharing the data.
fn precedes(registry: &Registry, old: &Pod, own: &Deployment) -> bool {
    deployment_of(registry, old).is_some_and(|one| one.metadata.uid == own.metadata.uid)
        || (is_owned_by::<ReplicaSet>(old) && is_abandoned(registry, old))
}

/// Whether a replica's workload was deleted or scaled to 0. The pod may not be terminating yet.
fn is_abandoned(registry: &Registry, object: &Pod) -> bool {
    let Some(set) = owner::<ReplicaSet>(registry, object) else { return true };
    is_owned_by::<Deployment>(&*set)
        && owner::<Deployment>(registry, &*set).is_none_or(|one| {
            one.metadata.deletion_timestamp.is_some() || one.spec.replicas == Some(0)
        })
}

fn has_let_go(registry: &Registry, object: &Pod) -> bool {
    let only_finalizers_remain = object.metadata.deletion_grace_period_seconds == Some(0);
    pod::is_terminal(object) || (only_finalizers_remain && !runs_on_ready_node(registry, object))
}

/// Whoever force-deletes a pod from a node that is not ready vouches that it has stopped.
fn runs_on_ready_node(registry: &Registry, object: &Pod) -> bool {
    let mut states = pod::container_statuses(object).filter_map(|status| status.state.as_ref());
    states.any(|state| state.running.is_some()) && is_on_ready_node(registry, object)
}

/// Whether the pod writes to data that other nodes can mount.
fn writes_remotely(registry: &Registry, object: &Pod) -> bool {
    pod_data::written(object).iter().any(|data| match data {
        Data::Claim { namespace, name } => get::<PersistentVolumeClaim>(registry, namespace, name)
            .and_then(|claim| get::<PersistentVolume>(registry, "", storage::volume_of(&claim)?))
            .is_some_and(|one| pod_data::is_network_share(&one) || csi::source(&one).is_some()),
        Data::HostPath(_) => false,
        Data::Nfs { .. } => true,
    })
}

fn get<T: Typed>(registry: &Registry, namespace: &str, name: &str) -> Option<Arc<T>> {
    registry.cache().get(T::kind(), namespace, name)?.typed().ok()
}

fn is_owned_by<T: Typed>(object: &impl Typed) -> bool {
    pod::controller_of(object.metadata())
        .is_some_and(|one| one.kind == T::kind().kind && one.api_version == T::kind().api_version())
}

fn owner<T: Typed>(registry: &Registry, of: &impl Typed) -> Option<Arc<T>> {
    let reference = pod::controller_of(of.metadata())?;
    let found = get::<T>(registry, of.metadata().namespace.as_deref()?, &reference.name)?;
    (found.metadata().uid.as_ref() == Some(&reference.uid)).then_some(found)
}
