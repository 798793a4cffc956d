//! Rules for volume sources, volume mounts and volume devices.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    Container, DownwardAPIVolumeFile, KeyToPath, PodSpec, ProjectedVolumeSource,
    ServiceAccountTokenProjection, Volume, VolumeMount,
};

use super::env::{check_field_ref, check_resource_ref};
use super::path::{Path, count, given, indexed};
use super::storage;
use crate::error::{Errors, FieldError};
use crate::validation::names::Check;
use crate::values::quantity::Quantity;

const VOLUME_FIELDS: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];
pub(crate) const HOST_PATH_TYPES: [&str; 8] = [
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
];

pub(super) fn check(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    for (index, volume) in indexed(&spec.volumes) {
        let path = path.item("volumes", index);
        path.exclusive(&sources(volume), "volume type", errors);
        check_files(volume, path, errors);
        check_local(volume, path, errors);
        storage::check(volume, path, errors);
    }
}

/// Which sources are set, in the order in which Kubernetes checks them.
fn sources(volume: &Volume) -> [(&'static str, bool); 30] {
    [
        ("emptyDir", volume.empty_dir.is_some()),
        ("hostPath", volume.host_path.is_some()),
        ("gitRepo", volume.git_repo.is_some()),
        ("gcePersistentDisk", volume.gce_persistent_disk.is_some()),
        ("awsElasticBlockStore", volume.aws_elastic_block_store.is_some()),
        ("secret", volume.secret.is_some()),
        ("nfs", volume.nfs.is_some()),
        ("iscsi", volume.iscsi.is_some()),
        ("glusterfs", volume.glusterfs.is_some()),
        ("flocker", volume.flocker.is_some()),
        ("persistentVolumeClaim", volume.persistent_volume_claim.is_some()),
        ("rbd", volume.rbd.is_some()),
        ("cinder", volume.cinder.is_some()),
        ("cephfs", volume.cephfs.is_some()),
        ("quobyte", volume.quobyte.is_some()),
        ("downwardAPI", volume.downward_api.is_some()),
        ("fc", volume.fc.is_some()),
        ("flexVolume", volume.flex_volume.is_some()),
        ("configMap", volume.config_map.is_some()),
        ("azureFile", volume.azure_file.is_some()),
        ("vsphereVolume", volume.vsphere_volume.is_some()),
        ("photonPersistentDisk", volume.photon_persistent_disk.is_some()),
        ("portworxVolume", volume.portworx_volume.is_some()),
        ("azureDisk", volume.azure_disk.is_some()),
        ("storageos", volume.storageos.is_some()),
        ("projected", volume.projected.is_some()),
        ("scaleIO", volume.scale_io.is_some()),
        ("csi", volume.csi.is_some()),
        ("ephemeral", volume.ephemeral.is_some()),
        ("image", volume.image.is_some()),
    ]
}

fn check_local(volume: &Volume, path: Path<'_>, errors: &mut Errors) {
    if let Some(limit) = volume.empty_dir.as_ref().and_then(|source| source.size_limit.as_ref()) {
        let path = path.field("emptyDir.sizeLimit");
        match Quantity::parse(&limit.0) {
            Err(error) => errors.invalid(path, &limit.0, error.to_string()),
            Ok(size) if size.is_negative() => {
                path.forbid("SizeLimit field must be a valid resource quantity", errors);
            }
            Ok(_) => {}
        }
    }
    if let Some(source) = &volume.host_path {
        path.field("hostPath.path").check(&source.path, no_backsteps, errors);
        errors.one_of(path.field("hostPath.type"), source.type_.as_deref(), &HOST_PATH_TYPES);
    }
}

/// Checks the sources whose files the agent writes.
fn check_files(volume: &Volume, path: Path<'_>, errors: &mut Errors) {
    if let Some(source) = &volume.secret {
        check_mode(source.default_mode, path.field("secret.defaultMode"), errors);
        check_keys(&source.items, path.field("secret"), errors);
    }
    if let Some(source) = &volume.config_map {
        check_mode(source.default_mode, path.field("configMap.defaultMode"), errors);
        check_keys(&source.items, path.field("configMap"), errors);
    }
    if let Some(source) = &volume.downward_api {
        check_mode(source.default_mode, path.field("downwardAPI.defaultMode"), errors);
        for file in source.items.iter().flatten() {
            check_downward_file(file, path.field("downwardAPI"), errors);
        }
    }
    if let Some(source) = &volume.projected {
        check_projected(source, path.field("projected"), errors);
    }
}

fn check_projected(volume: &ProjectedVolumeSource, path: Path<'_>, errors: &mut Errors) {
    check_mode(volume.default_mode, path.field("defaultMode"), errors);
    let mut files = Vec::new();
    for (index, source) in indexed(&volume.sources) {
        let path = path.item("sources", index);
        let mut sources = usize::from(source.cluster_trust_bundle.is_some());
        for (field, keys) in [
            ("secret", source.secret.as_ref().map(|one| (&one.name, &one.items))),
            ("configMap", source.config_map.as_ref().map(|one| (&one.name, &one.items))),
        ] {
            let Some((name, items)) = keys else { continue };
            sources += 1;
            path.field(field).field("name").present(name, errors);
            check_keys(items, path.field(field), errors);
            files.extend(items.iter().flatten().map(|item| item.path.as_str()));
        }
        if let Some(downward) = &source.downward_api {
            sources += 1;
            for (index, file) in indexed(&downward.items) {
                check_downward_file(file, path.item("downwardAPI.items", index), errors);
                files.push(file.path.as_str());
            }
        }
        if let Some(token) = &source.service_account_token {
            sources += 1;
            check_token(token, path.field("serviceAccountToken"), errors);
        }
        if sources > 1 {
            path.forbid("may not specify more than 1 volume type per source", errors);
        }
    }
    let mut seen = BTreeSet::new();
    for file in files {
        if !file.is_empty() && !seen.insert(file) {
            errors.invalid(path, file, "conflicting duplicate paths");
        }
    }
}

fn check_token(token: &ServiceAccountTokenProjection, path: Path<'_>, errors: &mut Errors) {
    path.field("path").require(&token.path, file_path, errors);
    let text = match token.expiration_seconds {
        Some(seconds) if seconds < 600 => "may not specify a duration less than 10 minutes",
        Some(seconds) if seconds > 1 << 32 => "may not specify a duration larger than 2^32 seconds",
        _ => return,
    };
    errors.invalid(path.field("expirationSeconds"), token.expiration_seconds, text);
}

fn check_keys(items: &Option<Vec<KeyToPath>>, path: Path<'_>, errors: &mut Errors) {
    for (index, item) in indexed(items) {
        let path = path.item("items", index);
        path.field("key").present(&item.key, errors);
        path.field("path").require(&item.path, file_path, errors);
        check_mode(item.mode, path.field("mode"), errors);
    }
}

fn check_downward_file(file: &DownwardAPIVolumeFile, path: Path<'_>, errors: &mut Errors) {
    path.field("path").require(&file.path, file_path, errors);
    check_mode(file.mode, path.field("mode"), errors);
    match (&file.field_ref, &file.resource_field_ref) {
        (Some(selector), None) => {
            check_field_ref(selector, &VOLUME_FIELDS, path.field("fieldRef"), errors);
        }
        (None, Some(selector)) => {
            let path = path.field("resourceFieldRef");
            let container = selector.container_name.as_deref().unwrap_or_default();
            path.field("containerName").present(container, errors);
            check_resource_ref(selector, path, errors);
        }
        (Some(_), Some(_)) => {
            let text = "fieldRef and resourceFieldRef can not be specified simultaneously";
            errors.invalid(path, "resource", text);
        }
        (None, None) => errors.required(path, "one of fieldRef and resourceFieldRef is required"),
    }
}

fn check_mode(mode: Option<i32>, path: Path<'_>, errors: &mut Errors) {
    if let Some(mode) = mode.filter(|mode| !(0..=0o777).contains(mode)) {
        errors.invalid(path, mode, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}

/// Checks a container's mounts and devices.
pub(super) fn check_mounts(
    container: &Container,
    spec: &PodSpec,
    path: Path<'_>,
    errors: &mut Errors,
) {
    let privileged = container.security_context.as_ref().and_then(|context| context.privileged);
    for (index, mount) in indexed(&container.volume_mounts) {
        if given(&mount.sub_path).is_some() && given(&mount.sub_path_expr).is_some() {
            let text = "subPathExpr and subPath are mutually exclusive";
            let path = path.item("volumeMounts", index);
            errors.invalid(path.field("subPathExpr"), &mount.sub_path_expr, text);
        }
        // Kubernetes reports these without the index.
        check_mount(mount, privileged == Some(true), path.field("volumeMounts"), errors);
    }
    if count(&container.volume_devices) == 0 {
        return;
    }
    if spec.host_users == Some(false) {
        path.field("volumeDevices").forbid("when `hostUsers` is false", errors);
    }
    let mounts = || container.volume_mounts.iter().flatten();
    let mut names: BTreeSet<_> = mounts().map(|mount| &mount.name).collect();
    let mut paths: BTreeSet<_> = mounts().map(|mount| &mount.mount_path).collect();
    let is_claim =
        |volume: &&Volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some();
    let volumes = spec.volumes.iter().flatten();
    let others: BTreeSet<_> =
        volumes.filter(|volume| !is_claim(volume)).map(|volume| &volume.name).collect();
    for (index, device) in indexed(&container.volume_devices) {
        let path = path.item("volumeDevices", index);
        path.field("name").present(&device.name, errors);
        path.field("devicePath").require(&device.device_path, no_backsteps, errors);
        if others.contains(&device.name) {
            let text = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
            errors.invalid(path.field("name"), &device.name, text);
        }
        let text = "must be unique among volumeDevices and volumeMounts";
        if !names.insert(&device.name) {
            errors.invalid(path.field("name"), &device.name, text);
        }
        if !paths.insert(&device.device_path) {
            errors.invalid(path.field("devicePath"), &device.device_path, text);
        }
    }
}

/// Every device must name a volume.
pub(super) fn check_device_names(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    let volumes: BTreeSet<_> = spec.volumes.iter().flatten().map(|volume| &volume.name).collect();
    let init = spec.init_containers.as_deref().unwrap_or_default();
    for (field, list) in [("initContainers", init), ("containers", &spec.containers)] {
        for (index, container) in list.iter().enumerate() {
            let path = path.item(field, index);
            for (index, device) in indexed(&container.volume_devices) {
                if !device.name.is_empty() && !volumes.contains(&device.name) {
                    let path = path.item("volumeDevices", index);
                    errors.push(FieldError::not_found(path.field("name"), &device.name));
                }
            }
        }
    }
}

fn check_mount(mount: &VolumeMount, privileged: bool, path: Path<'_>, errors: &mut Errors) {
    path.field("subPath").optional(&mount.sub_path, descending_path, errors);
    path.field("subPathExpr").optional(&mount.sub_path_expr, descending_path, errors);
    let propagation = mount.mount_propagation.as_deref();
    let supported = ["Bidirectional", "HostToContainer", "None"];
    errors.one_of(path.field("mountPropagation"), propagation, &supported);
    if propagation == Some("Bidirectional") && !privileged {
        let text = "Bidirectional mount propagation is available only to privileged containers";
        path.field("mountPropagation").forbid(text, errors);
    }
    let (path, recursive) = (path.field("recursiveReadOnly"), mount.recursive_read_only.as_deref());
    errors.one_of(path, recursive, &["Disabled", "Enabled", "IfPossible"]);
    if matches!(recursive, Some("Enabled" | "IfPossible")) {
        if mount.read_only != Some(true) {
            path.forbid("may only be specified when readOnly is true", errors);
        }
        if propagation.is_some_and(|propagation| propagation != "None") {
            path.forbid(
                "may only be specified when mountPropagation is None or not specified",
                errors,
            );
        }
    }
}

pub(crate) fn no_backsteps(path: &str) -> Check {
    if path.split('/').any(|segment| segment == "..") {
        return Err("must not contain '..'".to_owned());
    }
    Ok(())
}

/// A relative path that stays inside its directory.
pub(super) fn descending_path(path: &str) -> Check {
    if path.starts_with('/') {
        return Err("must be a relative path".to_owned());
    }
    no_backsteps(path)
}

/// The path of a projected file. Names that start with `..` are reserved for atomic updates.
fn file_path(path: &str) -> Check {
    descending_path(path)?;
    if path.starts_with("..") {
        return Err("must not start with '..'".to_owned());
    }
    Ok(())
}
