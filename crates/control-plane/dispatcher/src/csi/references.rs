//! The objects that an agent needs for CSI volumes, beyond their PVCs and PVs.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use quorate_objects::{csi, kinds, storage};
use quorate_registry::{Object, ObjectKey, View};

/// The CSIDrivers of a pod's inline volumes.
pub(crate) fn of_pod(object: &Object) -> Vec<ObjectKey> {
    let pod = object.mentions("csi").then(|| object.typed::<Pod>().ok()).flatten();
    let volumes =
        pod.iter().flat_map(|pod| &pod.spec).flat_map(|spec| spec.volumes.iter().flatten());
    let inline = volumes.filter_map(|volume| volume.csi.as_ref());
    inline.map(|inline| ObjectKey::new(&kinds::CSI_DRIVER, "", &inline.driver)).collect()
}

/// The CSIDriver, VolumeAttachment and node Secrets of a PVC's PV. A PVC can name any PV, so there
/// are none until the PV is bound to it.
pub(crate) fn of_claim(view: &View, claim: &PersistentVolumeClaim, node: &str) -> Vec<ObjectKey> {
    let object =
        storage::volume_of(claim).and_then(|name| view.get(&kinds::PERSISTENT_VOLUME, "", name));
    let volume = object.and_then(|object| object.typed::<PersistentVolume>().ok());
    let volume = volume.filter(|volume| storage::is_bound_to(volume, claim));
    let Some(source) = volume.as_deref().and_then(csi::source) else { return Vec::new() };
    let mut keys = vec![
        ObjectKey::new(&kinds::CSI_DRIVER, "", &source.driver),
        ObjectKey::new(&kinds::VOLUME_ATTACHMENT, "", &csi::attachment_name(source, node)),
    ];
    let secrets = [
        &source.node_stage_secret_ref,
        &source.node_publish_secret_ref,
        &source.node_expand_secret_ref,
    ];
    keys.extend(secrets.into_iter().flatten().filter_map(|secret| {
        Some(ObjectKey::new(&kinds::SECRET, secret.namespace.as_deref()?, secret.name.as_deref()?))
    }));
    keys
}
