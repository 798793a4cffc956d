//! Maintenance of a PVC's content: the *holder pod* that mounts it, the *hold* that keeps its other
//! pods from starting, and the *staging PVC* whose PV is swapped in for its own.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Container, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec,
    PersistentVolumeClaimVolumeSource, Pod, PodSpec, ResourceRequirements, Toleration, Volume,
    VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::storage::{self, SELECTED_NODE};

/// Label of holder pods and staging PVCs: the name of their operation.
pub const OPERATION_LABEL: &str = "quorate.dev/volume-operation";
/// PVC annotation: the operation whose holder pods are the only ones that may start on the PVC.
pub const HOLD: &str = "quorate.dev/held-by";
/// Annotation of a holder pod: the agent mounts programs of its node into the container.
pub const HOST_TOOLS: &str = "quorate.dev/host-tools";
/// Annotation of a holder pod that the leader made: the bytes that its node reserves for its volume.
pub const RESCUE: &str = "quorate.dev/rescue";
/// The value of [`HOST_TOOLS`] for rsync, a shell and a few file utilities.
pub const RSYNC: &str = "rsync";
/// PV annotation: the PV whose PVC this one takes over, or has taken over.
pub const REPLACES: &str = "quorate.dev/replaces";

/// Prefix of the Leases that own the holder pods and staging PVCs of a client's own move.
pub const LEASE_PREFIX: &str = "volume-lease-";

/// The sandbox image, which every agent can make.
pub const HOLDER_IMAGE: &str = "quorate/pause:2";
/// The name of a holder pod's container, and of its volume.
pub const HOLDER_CONTAINER: &str = "holder";
/// Where a holder pod mounts its PVC.
pub const HOLDER_PATH: &str = "/volume";

/// Checks the annotation [`HOST_TOOLS`] of a pod with this spec.
///
/// # Errors
/// If its value is unknown, or a container has an image whose files the tools could hide.
pub fn check_tools(value: &str, spec: &PodSpec) -> Result<(), String> {
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    if containers.any(|container| container.image.as_deref() != Some(HOLDER_IMAGE)) {
        return Err(format!("every container must have the image {HOLDER_IMAGE}"));
    }
    if value == RSYNC { Ok(()) } else { Err(format!("must be \"{RSYNC}\"")) }
}

/// What [`holder_pod`] needs to know.
#[derive(Clone, Copy, Debug)]
pub struct Holder<'a> {
    pub namespace: &'a str,
    /// The pod's name.
    pub name: &'a str,
    /// The PVC's name.
    pub claim: &'a str,
    pub operation: &'a str,
    /// `None` leaves the choice to the scheduler.
    pub node: Option<&'a str>,
    pub read_only: bool,
}

/// A pod that only mounts a PVC.
#[must_use]
pub fn holder_pod(holder: &Holder<'_>) -> Pod {
    // It has to fit beside the PVC's pods. A quota only demands that requests are stated.
    let requests = ["cpu", "memory"].map(|name| (name.to_owned(), Quantity("0".to_owned())));
    let container = Container {
        name: HOLDER_CONTAINER.to_owned(),
        image: Some(HOLDER_IMAGE.to_owned()),
        image_pull_policy: Some("IfNotPresent".to_owned()),
        resources: Some(ResourceRequirements {
            requests: Some(requests.into()),
            ..ResourceRequirements::default()
        }),
        volume_mounts: Some(vec![VolumeMount {
            name: HOLDER_CONTAINER.to_owned(),
            mount_path: HOLDER_PATH.to_owned(),
            read_only: Some(holder.read_only),
            ..VolumeMount::default()
        }]),
        ..Container::default()
    };
    let any_taint = Toleration { operator: Some("Exists".to_owned()), ..Toleration::default() };
    Pod {
        metadata: ObjectMeta {
            name: Some(holder.name.to_owned()),
            namespace: Some(holder.namespace.to_owned()),
            labels: Some(entry(OPERATION_LABEL, holder.operation)),
            annotations: Some(entry(RESCUE, "0")),
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec {
            containers: vec![container],
            volumes: Some(vec![claim_volume(holder.claim)]),
            node_name: holder.node.map(str::to_owned),
            tolerations: holder.node.map(|_| vec![any_taint]),
            restart_policy: Some("Never".to_owned()),
            automount_service_account_token: Some(false),
            enable_service_links: Some(false),
            termination_grace_period_seconds: Some(1),
            ..PodSpec::default()
        }),
        status: None,
    }
}

/// The pod's [`RESCUE`], which exempts it from disk pressure. `None` once a user has added a container,
/// or removed the label that fixes its image.
#[must_use]
pub fn rescue_bytes(pod: &Pod) -> Option<u64> {
    operation_of(pod.metadata.labels.as_ref())?;
    pod.spec
        .as_ref()
        .filter(|spec| spec.ephemeral_containers.as_ref().is_none_or(Vec::is_empty))?;
    pod.metadata.annotations.as_ref()?.get(RESCUE)?.parse().ok()
}

/// A pod's volume for the PVC of this name.
#[must_use]
pub fn claim_volume(claim: &str) -> Volume {
    let source =
        PersistentVolumeClaimVolumeSource { claim_name: claim.to_owned(), read_only: None };
    Volume {
        name: HOLDER_CONTAINER.to_owned(),
        persistent_volume_claim: Some(source),
        ..Volume::default()
    }
}

/// An empty PVC of the same class and size as `claim`. A volume on one node is made on `node`.
#[must_use]
pub fn staging_claim(
    claim: &PersistentVolumeClaim,
    name: &str,
    operation: &str,
    node: Option<&str>,
) -> PersistentVolumeClaim {
    let spec = claim.spec.clone().unwrap_or_default();
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: claim.metadata.namespace.clone(),
            labels: Some(entry(OPERATION_LABEL, operation)),
            annotations: node.map(|node| entry(SELECTED_NODE, node)),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: spec.access_modes,
            resources: spec.resources,
            storage_class_name: spec.storage_class_name,
            volume_attributes_class_name: spec.volume_attributes_class_name,
            volume_mode: spec.volume_mode,
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}

fn entry(key: &str, value: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(key.to_owned(), value.to_owned())])
}

/// The operation of the holder pod or staging PVC with these labels.
#[must_use]
pub fn operation_of(labels: Option<&BTreeMap<String, String>>) -> Option<&str> {
    labels?.get(OPERATION_LABEL).map(String::as_str)
}

/// The operation that holds the PVC.
#[must_use]
pub fn hold_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.metadata.annotations.as_ref()?.get(HOLD).map(String::as_str)
}

/// Why a pod with these labels may not start on the PVC now.
#[must_use]
pub fn holds_back(
    claim: &PersistentVolumeClaim,
    labels: Option<&BTreeMap<String, String>>,
) -> Option<String> {
    let hold = hold_of(claim).filter(|hold| Some(*hold) != operation_of(labels))?;
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    Some(format!("persistentvolumeclaim \"{name}\" is being moved or restored (held by {hold})"))
}

/// Whether the pod mounts the PVC of this name, and is not a holder pod.
#[must_use]
pub fn is_user(pod: &Pod, claim: &str) -> bool {
    operation_of(pod.metadata.labels.as_ref()).is_none()
        && storage::claims_of(pod).any(|(_, used)| used == claim)
}

/// The node of a PV whose data belongs to that PV alone, and is on that node alone.
#[must_use]
pub fn local_node(volume: &PersistentVolume) -> Option<&str> {
    let driver = storage::driver_of(volume);
    let node = storage::docker_volume(volume)?.node;
    (!driver.shared && !driver.mounts_device() && !node.is_empty()).then_some(node)
}

/// Whether the pod uses one of the PVCs, is on a node, and has not ended.
#[must_use]
pub fn is_placed_user(object: &Pod, claims: &[String]) -> bool {
    let is_placed = super::pod::node_name(object).is_some() && !super::pod::is_terminal(object);
    is_placed && claims.iter().any(|claim| is_user(object, claim))
}

/// One PVC's part of a committed operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Swap {
    /// The PVC.
    pub claim: String,
    /// The PV that it had when the operation was committed.
    pub from: String,
    /// The staging PVC.
    pub staging: String,
}

#[cfg(test)]
#[path = "volume_access_test.rs"]
mod tests;
