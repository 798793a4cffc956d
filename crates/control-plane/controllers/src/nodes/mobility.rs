//! Pod mobility: whether a pod may run twice, and whether it can run on another node at all.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, PodTemplateSpec,
    ReplicationController, Volume,
};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::pod_data::{is_system_path, is_written};
use quorate_objects::{affinity, csi, kinds, node, pod, storage};

use crate::framework::context::{Context, owner};
use crate::workloads::replicated::Replicated;

/// The prefix of the taints that follow from a node's current state.
const STATE_TAINTS: &str = "node.kubernetes.io/";
/// How many nodes are tried before all of them are listed.
const NODES_TRIED_FIRST: usize = 16;

/// How freely a pod can leave its node. Each string is a reason, shown to users after "because".
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mobility {
    /// A replacement may start elsewhere while this pod still runs.
    Replaceable,
    /// The pod can run elsewhere, but a second copy or a move may do harm.
    Exclusive(String),
    /// The pod cannot run on any other node.
    Pinned(String),
}

/// A PVC of a pod, with its volume if it is bound.
struct Claim {
    object: Arc<PersistentVolumeClaim>,
    volume: Option<Arc<PersistentVolume>>,
    written: bool,
}

impl Claim {
    fn name(&self) -> &str {
        self.object.metadata.name.as_deref().unwrap_or_default()
    }

    fn reaches(&self, node: &Node) -> bool {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let labels = node.metadata.labels.clone().unwrap_or_default();
        self.volume.as_ref().is_none_or(|volume| storage::reaches(volume, name, &labels))
    }

    /// Whether pods on two nodes can use the PVC at the same time and see the same data.
    fn is_shared(&self) -> bool {
        let spec = self.volume.as_ref().and_then(|volume| volume.spec.as_ref());
        let local = spec.is_none_or(|spec| spec.host_path.is_some() || spec.local.is_some());
        let mut modes = self.object.spec.iter().flat_map(|s| s.access_modes.iter().flatten());
        let many = |mode: &String| mode == "ReadWriteMany" || mode == "ReadOnlyMany";
        // These have one node at a time, readers included.
        let single = self.volume.as_deref().is_some_and(|volume| {
            csi::is_disk(volume) || (csi::source(volume).is_some() && !csi::is_multi_node(volume))
        });
        !local
            && !single
            && !storage::is_for_one_pod(&self.object)
            && (!self.written || modes.any(many))
    }

    /// Whether it is a disk that only the named node itself can give up. Killing the pod is not
    /// enough, because the node's kernel goes on writing to a mounted file system.
    fn is_stuck_on(&self, context: &Context, name: &str) -> bool {
        let Some(volume) = self.volume.as_deref().filter(|volume| csi::is_disk(volume)) else {
            return false;
        };
        let Some(source) = csi::source(volume) else { return true };
        let has_let_go = |one: Arc<Node>| !node::is_ready(&one) && !csi::is_in_use(&one, source);
        if context.get::<Node>("", name).is_some_and(has_let_go) {
            return false;
        }
        let driver = context.get::<CSIDriver>("", &source.driver);
        let attachment = context.get::<VolumeAttachment>("", &csi::attachment_name(source, name));
        !csi::needs_attachment(driver.as_deref())
            || attachment.is_some_and(|one| csi::is_attached(&one) && !csi::is_revocable(&one))
    }
}

/// Whether the pod cannot run on any other node.
pub(crate) fn is_pinned(context: &Context, object: &Pod) -> bool {
    matches!(of(context, object), Mobility::Pinned(_))
}

/// Classifies a pod that is bound to a node.
pub(super) fn of(context: &Context, object: &Pod) -> Mobility {
    let Some(spec) = &object.spec else { return Mobility::Replaceable };
    let claims = claims(context, object, spec);
    if let Some(why) = pinned(context, object, spec, &claims) {
        return Mobility::Pinned(why);
    }
    let here = spec.node_name.as_deref().unwrap_or_default();
    if let Some(claim) = claims.iter().find(|claim| claim.is_stuck_on(context, here)) {
        return Mobility::Pinned(format!(
            "the driver of the PVC {} cannot detach its disk from a node that may still write to \
             it (if it is a network file system, add ReadWriteMany to its PV's accessModes)",
            claim.name()
        ));
    }
    if let Some(path) = written_host_paths(spec).next() {
        return Mobility::Exclusive(format!("it can write to the hostPath {path}"));
    }
    if let Some(claim) = claims.iter().find(|claim| !claim.is_shared()) {
        let name = claim.name();
        return Mobility::Exclusive(format!("two nodes cannot share the PVC {name}"));
    }
    exclusive_by_owner(context, object).map_or(Mobility::Replaceable, Mobility::Exclusive)
}

fn pinned(context: &Context, object: &Pod, spec: &PodSpec, claims: &[Claim]) -> Option<String> {
    // `compose up` pins Compose pods that write host data by affinity, but release 0.2 deployed
    // them without it.
    let labels = object.metadata.labels.as_ref();
    if labels.is_some_and(|labels| labels.contains_key(PROJECT_LABEL))
        && let Some(path) = host_data(spec).next()
    {
        return Some(format!("its data is in {path} on that node"));
    }
    if template_names_node(context, object) {
        return Some("its template sets nodeName".to_owned());
    }
    let is_other = |node: &Node| node.metadata.name != spec.node_name;
    let admits = |node: &Node| affinity::allows(spec, node) && tolerates_reservations(object, node);
    let suits = |node: &Node| {
        is_other(node) && admits(node) && claims.iter().all(|claim| claim.reaches(node))
    };
    // This runs for each pod of a failed node, and one of the first nodes usually suits.
    let first = context.registry().cache().read(|view| -> Vec<_> {
        view.iter(&kinds::NODE, None).take(NODES_TRIED_FIRST).cloned().collect()
    });
    if first.iter().any(|node| node.typed::<Node>().is_ok_and(|node| suits(&node))) {
        return None;
    }
    let mut others = context.list::<Node>(None);
    others.retain(|node| is_other(node));
    if others.is_empty() {
        return Some("the cluster has no other node".to_owned());
    }
    others.retain(|node| admits(node));
    if others.is_empty() {
        return Some("no other node matches its node selector, affinity and tolerations".into());
    }
    claims.iter().find_map(|claim| {
        others.retain(|node| claim.reaches(node));
        others.is_empty().then(|| format!("the data of the PVC {} is on that node", claim.name()))
    })
}

/// Whether the pod tolerates the taints that operators have put on the node.
fn tolerates_reservations(object: &Pod, node: &Node) -> bool {
    let taints = super::taints_of(node).iter();
    let taints: Vec<_> = taints.filter(|t| !t.key.starts_with(STATE_TAINTS)).cloned().collect();
    pod::untolerated(object, &taints, &["NoSchedule", "NoExecute"]).is_none()
}

/// The pod's PVCs, except generic ephemeral volumes: a replacement gets its own, as with an
/// emptyDir.
fn claims(context: &Context, object: &Pod, spec: &PodSpec) -> Vec<Claim> {
    let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
    let claim = |volume: &Volume| {
        let source = volume.persistent_volume_claim.as_ref()?;
        let object = context.get::<PersistentVolumeClaim>(namespace, &source.claim_name)?;
        Some(Claim {
            volume: storage::volume_of(&object).and_then(|name| context.get("", name)),
            written: source.read_only != Some(true) && is_written(spec, volume),
            object,
        })
    };
    spec.volumes.iter().flatten().filter_map(claim).collect()
}

fn written_host_paths(spec: &PodSpec) -> impl Iterator<Item = &str> {
    spec.volumes.iter().flatten().filter_map(|volume| {
        let source = volume.host_path.as_ref()?;
        is_written(spec, volume).then_some(source.path.as_str())
    })
}

/// The host directories in which the pod may keep data.
pub(super) fn host_data(spec: &PodSpec) -> impl Iterator<Item = &str> {
    written_host_paths(spec).filter(|path| !is_system_path(path))
}

fn template_names_node(context: &Context, object: &Pod) -> bool {
    let names = |template: Option<&PodTemplateSpec>| {
        template.and_then(|t| t.spec.as_ref()?.node_name.as_ref()).is_some_and(|n| !n.is_empty())
    };
    owner::<ReplicaSet>(context, object).is_some_and(|set| names(set.template()))
        || owner::<ReplicationController>(context, object).is_some_and(|set| names(set.template()))
        || owner::<StatefulSet>(context, object).is_some_and(|set| names(Some(&set.spec.template)))
        || owner::<Job>(context, object)
            .is_some_and(|job| names(job.spec.as_ref().map(|spec| &spec.template)))
}

/// Why the pod's controller does not allow a second copy of it.
fn exclusive_by_owner(context: &Context, object: &Pod) -> Option<String> {
    if owner::<ReplicationController>(context, object).is_some() {
        return None;
    }
    let Some(set) = owner::<ReplicaSet>(context, object) else {
        return Some(pod::controller_of(&object.metadata).map_or_else(
            || "no controller would recreate it".to_owned(),
            |owner| format!("its {} must not run it twice", owner.kind),
        ));
    };
    let deployment = owner::<Deployment>(context, &*set)?;
    let strategy = deployment.spec.strategy.as_ref()?.type_.as_deref();
    (strategy == Some("Recreate")).then(|| "its Deployment has the strategy Recreate".to_owned())
}
