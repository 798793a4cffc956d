//! Rules for the volume sources that refer to storage: CSI, ephemeral claims and in-tree drivers.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimTemplate, Volume};

use super::path::{Path, count, given};
use super::volumes::descending_path;
use crate::error::Errors;
use crate::kind::Typed;
use crate::validation::meta::validate_labels;
use crate::validation::names;
use crate::values::quantity::canonicalize_list;

pub(super) fn check(volume: &Volume, path: Path<'_>, errors: &mut Errors) {
    for (field, empty) in required_fields(volume) {
        if empty == Some(true) {
            errors.required(path.field(field), "");
        }
    }
    if let Some(source) = &volume.nfs
        && !source.path.starts_with('/')
    {
        errors.invalid(path.field("nfs.path"), &source.path, "must be an absolute path");
    }
    if let Some(source) = &volume.git_repo {
        path.field("gitRepo.directory").optional(&source.directory, descending_path, errors);
    }
    if let Some(source) = &volume.csi {
        let rule = |name: &str| names::dns1123_subdomain(&name.to_ascii_lowercase());
        path.field("csi.driver").require(&source.driver, rule, errors);
        if let Some(secret) = &source.node_publish_secret_ref {
            let path = path.field("csi.nodePublishSecretRef.name");
            path.require(&secret.name, names::dns1123_subdomain, errors);
        }
    }
    for (field, number) in [
        (
            "gcePersistentDisk.partition",
            volume.gce_persistent_disk.as_ref().and_then(|s| s.partition),
        ),
        (
            "awsElasticBlockStore.partition",
            volume.aws_elastic_block_store.as_ref().and_then(|s| s.partition),
        ),
        ("iscsi.lun", volume.iscsi.as_ref().map(|s| s.lun)),
        ("fc.lun", volume.fc.as_ref().and_then(|s| s.lun)),
    ] {
        if let Some(number) = number.filter(|number| !(0..=255).contains(number)) {
            errors.invalid(path.field(field), number, "must be between 0 and 255, inclusive");
        }
    }
    if let Some(source) = &volume.ephemeral {
        let path = path.field("ephemeral.volumeClaimTemplate");
        match &source.volume_claim_template {
            Some(template) => check_claim_template(template, path, errors),
            None => errors.required(path, ""),
        }
    }
}

/// Each required field, and whether it is empty; `None` if the volume has another source.
fn required_fields(v: &Volume) -> [(&'static str, Option<bool>); 27] {
    let unset = |text: &Option<String>| given(text).is_none();
    [
        ("nfs.server", v.nfs.as_ref().map(|s| s.server.is_empty())),
        ("gitRepo.repository", v.git_repo.as_ref().map(|s| s.repository.is_empty())),
        ("gcePersistentDisk.pdName", v.gce_persistent_disk.as_ref().map(|s| s.pd_name.is_empty())),
        (
            "awsElasticBlockStore.volumeID",
            v.aws_elastic_block_store.as_ref().map(|s| s.volume_id.is_empty()),
        ),
        ("iscsi.targetPortal", v.iscsi.as_ref().map(|s| s.target_portal.is_empty())),
        ("iscsi.iqn", v.iscsi.as_ref().map(|s| s.iqn.is_empty())),
        ("glusterfs.endpoints", v.glusterfs.as_ref().map(|s| s.endpoints.is_empty())),
        ("glusterfs.path", v.glusterfs.as_ref().map(|s| s.path.is_empty())),
        (
            "flocker.datasetName",
            v.flocker.as_ref().map(|s| unset(&s.dataset_name) && unset(&s.dataset_uuid)),
        ),
        ("rbd.monitors", v.rbd.as_ref().map(|s| s.monitors.is_empty())),
        ("rbd.image", v.rbd.as_ref().map(|s| s.image.is_empty())),
        ("cinder.volumeID", v.cinder.as_ref().map(|s| s.volume_id.is_empty())),
        ("cephfs.monitors", v.cephfs.as_ref().map(|s| s.monitors.is_empty())),
        ("quobyte.registry", v.quobyte.as_ref().map(|s| s.registry.is_empty())),
        ("quobyte.volume", v.quobyte.as_ref().map(|s| s.volume.is_empty())),
        ("fc.targetWWNs", v.fc.as_ref().map(|s| count(&s.target_wwns) + count(&s.wwids) == 0)),
        ("flexVolume.driver", v.flex_volume.as_ref().map(|s| s.driver.is_empty())),
        ("azureFile.secretName", v.azure_file.as_ref().map(|s| s.secret_name.is_empty())),
        ("azureFile.shareName", v.azure_file.as_ref().map(|s| s.share_name.is_empty())),
        ("vsphereVolume.volumePath", v.vsphere_volume.as_ref().map(|s| s.volume_path.is_empty())),
        (
            "photonPersistentDisk.pdID",
            v.photon_persistent_disk.as_ref().map(|s| s.pd_id.is_empty()),
        ),
        ("portworxVolume.volumeID", v.portworx_volume.as_ref().map(|s| s.volume_id.is_empty())),
        ("azureDisk.diskName", v.azure_disk.as_ref().map(|s| s.disk_name.is_empty())),
        ("azureDisk.diskURI", v.azure_disk.as_ref().map(|s| s.disk_uri.is_empty())),
        ("storageos.volumeName", v.storageos.as_ref().map(|s| unset(&s.volume_name))),
        ("scaleIO.gateway", v.scale_io.as_ref().map(|s| s.gateway.is_empty())),
        ("scaleIO.system", v.scale_io.as_ref().map(|s| s.system.is_empty())),
    ]
}

fn check_claim_template(
    template: &PersistentVolumeClaimTemplate,
    path: Path<'_>,
    errors: &mut Errors,
) {
    if let Some(meta) = &template.metadata {
        let path = path.field("metadata");
        validate_labels(meta.labels.as_ref(), &path.field("labels").to_string(), errors);
    }
    let mut spec = template.spec.clone();
    // Ratcheting compares messages, so they must not depend on the notation that was stored.
    if let Some(resources) = &mut spec.resources {
        canonicalize_list(&mut resources.requests);
    }
    let claim = PersistentVolumeClaim { spec: Some(spec), ..PersistentVolumeClaim::default() };
    path.field("").prefix(errors, |errors| {
        claim.validate(errors);
        claim.validate_limits(None, errors);
    });
}
