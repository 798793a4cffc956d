//! Names and rules of CSI volumes that the controllers, the scheduler and the agent must agree on.

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, Node, PersistentVolume, PersistentVolumeClaim,
};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSINodeDriver, VolumeAttachment};
use sha2::{Digest, Sha256};

use crate::domain::storage;
use crate::values::quantity;

/// The prefix of CSI volumes in a Node's `status.volumesInUse` and `status.volumesAttached`.
pub const VOLUME_PREFIX: &str = "kubernetes.io/csi/";

/// Network file systems, as a PV's `fsType` or as a word in its driver's name.
const NETWORK_FILE_SYSTEMS: [&str; 10] =
    ["cephfs", "cifs", "efs", "filestore", "glusterfs", "juicefs", "lustre", "nfs", "nfs4", "smb"];

/// Whether the name is that of a CSI driver. PVs of Docker volumes also have `spec.csi`, but the
/// agent serves them itself.
#[must_use]
pub fn is_driver(name: &str) -> bool {
    name != storage::PROVISIONER && name != storage::DRIVER_VOLUME
}

/// The source of a PV that a CSI driver serves.
#[must_use]
pub fn source(volume: &PersistentVolume) -> Option<&CSIPersistentVolumeSource> {
    volume.spec.as_ref()?.csi.as_ref().filter(|csi| is_driver(&csi.driver))
}

/// The volume's entry in a Node's `status.volumesInUse`.
#[must_use]
pub fn unique_name(source: &CSIPersistentVolumeSource) -> String {
    format!("{VOLUME_PREFIX}{}^{}", source.driver, source.volume_handle)
}

/// Whether the node's agent last reported that it has staged the volume, or is about to.
#[must_use]
pub fn is_in_use(node: &Node, source: &CSIPersistentVolumeSource) -> bool {
    let in_use = node.status.as_ref().and_then(|status| status.volumes_in_use.as_ref());
    in_use.is_some_and(|all| all.contains(&unique_name(source)))
}

/// The name of the volume's VolumeAttachment for a node, as Kubernetes computes it.
#[must_use]
pub fn attachment_name(source: &CSIPersistentVolumeSource, node: &str) -> String {
    let digest = Sha256::digest(format!("{}{}{node}", source.volume_handle, source.driver));
    format!("csi-{}", hex::encode(digest))
}

/// Whether the driver's volumes need a VolumeAttachment. Without a CSIDriver object, they do.
#[must_use]
pub fn needs_attachment(driver: Option<&CSIDriver>) -> bool {
    driver.is_none_or(|driver| driver.spec.attach_required != Some(false))
}

/// Whether the node may stage the volume: it is attached, and no detach has been requested.
#[must_use]
pub fn is_attached(attachment: &VolumeAttachment) -> bool {
    attachment.metadata.deletion_timestamp.is_none()
        && attachment.status.as_ref().is_some_and(|status| status.attached)
}

/// The attacher's error for the pending operation: the detach if one was requested, else the attach.
#[must_use]
pub fn attachment_error(attachment: &VolumeAttachment) -> Option<&str> {
    let status = attachment.status.as_ref()?;
    let detaching = attachment.metadata.deletion_timestamp.is_some();
    let error = if detaching { &status.detach_error } else { &status.attach_error };
    error.as_ref()?.message.as_deref()
}

/// Whether the PV's access modes allow attaching it to several nodes at once.
#[must_use]
pub fn is_multi_node(volume: &PersistentVolume) -> bool {
    let mut modes = volume.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    modes.any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany")
}

/// Whether the PV may be a disk that other nodes can reach, and that two of them would corrupt by
/// mounting it. Storage of an unknown kind counts, unless it is `ReadWriteMany`.
#[must_use]
pub fn is_disk(volume: &PersistentVolume) -> bool {
    let Some(spec) = &volume.spec else { return false };
    let modes = spec.access_modes.as_deref().unwrap_or_default();
    // A volume is staged in its first mode, whatever its pods ask for.
    let is_read_only = modes.first().is_some_and(|mode| mode == "ReadOnlyMany");
    if is_read_only || modes.iter().any(|mode| mode == "ReadWriteMany") {
        return false;
    }
    let is_network = |name: &str| {
        name.split(['.', '-', '/', ':']).any(|word| NETWORK_FILE_SYSTEMS.contains(&word))
    };
    if let Some(csi) = source(volume) {
        let is_block = spec.volume_mode.as_deref() == Some("Block");
        return is_block
            || !(is_network(&csi.driver) || csi.fs_type.as_deref().is_some_and(is_network));
    }
    let driver = storage::driver_of(volume);
    let option = |name: &str| driver.options.get(name).map_or("", String::as_str);
    let is_device = option("device").starts_with("/dev/") && !option("o").contains("bind");
    driver.shared && driver.name.as_deref().map_or(is_device, |plugin| !is_network(plugin))
}

/// Whether deleting the attachment takes the volume from its node. For a driver without
/// `PUBLISH_UNPUBLISH_VOLUME`, the attacher reports success without a call, and sets no finalizer.
#[must_use]
pub fn is_revocable(attachment: &VolumeAttachment) -> bool {
    attachment.metadata.finalizers.iter().flatten().any(|one| one.starts_with("external-attacher/"))
}

/// A driver's entry in a CSINode, if it is registered on that node.
#[must_use]
pub fn registration<'a>(node: &'a CSINode, driver: &str) -> Option<&'a CSINodeDriver> {
    node.spec.drivers.iter().find(|entry| entry.name == driver)
}

/// The bytes that a PVC's pods can use. This follows the PV's capacity when an expansion completes.
#[must_use]
pub fn claim_capacity(claim: &PersistentVolumeClaim) -> i64 {
    let capacity = claim.status.as_ref().and_then(|status| status.capacity.as_ref());
    capacity.and_then(|capacity| capacity.get("storage")).map_or(0, quantity::bytes)
}

/// Whether the resizer has done its part of an expansion, and left the rest to a node.
#[must_use]
pub fn awaits_node_expansion(claim: &PersistentVolumeClaim) -> bool {
    let Some(status) = &claim.status else { return false };
    match status.allocated_resource_statuses.as_ref().and_then(|all| all.get("storage")) {
        Some(state) => state == "NodeResizePending" || state == "NodeResizeInProgress",
        // Earlier resizers set only the condition.
        None => status.conditions.iter().flatten().any(|c| c.type_ == "FileSystemResizePending"),
    }
}

#[cfg(test)]
#[path = "csi_test.rs"]
mod tests;
