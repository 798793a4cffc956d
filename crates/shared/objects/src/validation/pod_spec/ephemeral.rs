//! Rules for ephemeral containers. The fields that they may not have are in the field table.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, EphemeralContainer, PodSpec};

use super::path::{Path, count, given, indexed};
use super::{containers, structure};
use crate::error::{Errors, FieldError};

const FORBIDDEN: &str = "cannot be set for an Ephemeral Container";

pub(super) fn check(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    if count(&spec.ephemeral_containers) == 0 {
        return;
    }
    let volumes = spec.volumes.iter().flatten().map(|volume| volume.name.as_str()).collect();
    let targets: BTreeSet<_> = containers::all(spec).map(|one| one.name.as_str()).collect();
    let mut names = targets.clone();
    for (index, ephemeral) in indexed(&spec.ephemeral_containers) {
        let path = path.item("ephemeralContainers", index);
        let container = allowed_fields(ephemeral);
        structure::validate_container(&container, path, &volumes, errors);
        containers::check_container(&container, spec, path, errors);
        if !names.insert(ephemeral.name.as_str()) {
            errors.duplicate(path.field("name"), &ephemeral.name);
        }
        let target = given(&ephemeral.target_container_name);
        if let Some(target) = target.filter(|target| !targets.contains(*target)) {
            errors.push(FieldError::not_found(path.field("targetContainerName"), target));
        }
        check_sub_paths(ephemeral, path, errors);
    }
}

fn check_sub_paths(container: &EphemeralContainer, path: Path<'_>, errors: &mut Errors) {
    for (index, mount) in indexed(&container.volume_mounts) {
        for (field, value) in [("subPath", &mount.sub_path), ("subPathExpr", &mount.sub_path_expr)]
        {
            if given(value).is_some() {
                path.item("volumeMounts", index).field(field).forbid(FORBIDDEN, errors);
            }
        }
    }
}

/// The allowed fields that have rules, as a regular container.
fn allowed_fields(container: &EphemeralContainer) -> Container {
    Container {
        name: container.name.clone(),
        image: container.image.clone(),
        image_pull_policy: given(&container.image_pull_policy).map(str::to_owned),
        env: container.env.clone(),
        env_from: container.env_from.clone(),
        security_context: container.security_context.clone(),
        termination_message_policy: given(&container.termination_message_policy).map(str::to_owned),
        volume_devices: container.volume_devices.clone(),
        volume_mounts: container.volume_mounts.clone(),
        ..Container::default()
    }
}
