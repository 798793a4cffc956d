//! Structural pod spec rules: names, references and quantities that the scheduler, quotas and
//! agents rely on. Every stored pod spec satisfies them, so they have no exemptions.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{
    Container, ContainerPort, PodSpec, Probe, ResourceRequirements, Volume,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;

use super::path::Path;
use crate::error::{Errors, FieldError};
use crate::validation::meta::validate_labels;
use crate::validation::names;
use crate::values::quantity::Quantity;

/// Checks a pod spec at `path`.
pub(crate) fn validate_spec(spec: &PodSpec, root: &str, errors: &mut Errors) {
    validate_spec_with(spec, root, &BTreeSet::new(), errors);
}

/// [`validate_spec`], where containers may mount the volumes `extra` too.
pub(super) fn validate_spec_with(
    spec: &PodSpec,
    root: &str,
    extra: &BTreeSet<String>,
    errors: &mut Errors,
) {
    let path = Path::root(root);
    let mut volumes = validate_volumes(spec.volumes.as_deref().unwrap_or_default(), path, errors);
    volumes.extend(extra.iter().map(String::as_str));
    if spec.containers.is_empty() {
        errors.required(path.field("containers"), "");
    }
    let mut names = BTreeSet::new();
    let init = spec.init_containers.as_deref().unwrap_or_default();
    for (field, list) in [("initContainers", init), ("containers", &spec.containers)] {
        for (index, container) in list.iter().enumerate() {
            let path = path.item(field, index);
            if !container.name.is_empty() && !names.insert(container.name.as_str()) {
                errors.duplicate(path.field("name"), &container.name);
            }
            validate_container(container, path, &volumes, errors);
        }
    }
    errors.one_of(
        path.field("restartPolicy"),
        spec.restart_policy.as_deref(),
        &["Always", "OnFailure", "Never"],
    );
    errors.one_of(
        path.field("dnsPolicy"),
        spec.dns_policy.as_deref(),
        &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"],
    );
    // Overhead is added to the pod's requests, so a negative value would bypass quotas and
    // overcommit the node.
    for (name, quantity) in spec.overhead.iter().flatten() {
        validate_quantity(quantity, path.key("overhead", name), errors);
    }
    path.field("nodeSelector")
        .prefix(errors, |errors| validate_labels(spec.node_selector.as_ref(), "", errors));
    for (index, toleration) in spec.tolerations.iter().flatten().enumerate() {
        let path = path.item("tolerations", index);
        errors.one_of(
            path.field("operator"),
            names::non_empty(&toleration.operator),
            &["Equal", "Exists"],
        );
        errors.one_of(
            path.field("effect"),
            names::non_empty(&toleration.effect),
            &["NoSchedule", "PreferNoSchedule", "NoExecute"],
        );
        let key = toleration.key.as_deref().unwrap_or_default();
        if key.is_empty() && toleration.operator.as_deref() != Some("Exists") {
            let text = "operator must be Exists when `key` is empty, which means \"match all \
                        values and all keys\"";
            errors.invalid(path.field("operator"), &toleration.operator, text);
        }
    }
}

fn validate_volumes<'a>(
    volumes: &'a [Volume],
    path: Path<'_>,
    errors: &mut Errors,
) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::new();
    for (index, volume) in volumes.iter().enumerate() {
        let path = path.item("volumes", index);
        label_name(&volume.name, path.field("name"), errors);
        if !volume.name.is_empty() && !seen.insert(volume.name.as_str()) {
            errors.duplicate(path.field("name"), &volume.name);
        }
        if volume.host_path.as_ref().is_some_and(|source| source.path.is_empty()) {
            errors.required(path.field("hostPath.path"), "");
        }
        if volume.config_map.as_ref().is_some_and(|source| source.name.is_empty()) {
            errors.required(path.field("configMap.name"), "");
        }
        let claim = volume.persistent_volume_claim.as_ref();
        if claim.is_some_and(|source| source.claim_name.is_empty()) {
            errors.required(path.field("persistentVolumeClaim.claimName"), "");
        }
        let named = volume.secret.as_ref();
        if named.is_some_and(|s| s.secret_name.as_deref().unwrap_or_default().is_empty()) {
            errors.required(path.field("secret.secretName"), "");
        }
    }
    seen
}

pub(crate) fn label_name(name: &str, path: impl Into<String>, errors: &mut Errors) {
    errors.required_name(path, name, names::dns1123_label);
}

pub(super) fn validate_container(
    container: &Container,
    path: Path<'_>,
    volumes: &BTreeSet<&str>,
    errors: &mut Errors,
) {
    label_name(&container.name, path.field("name"), errors);
    let image = container.image.as_deref().unwrap_or_default();
    if image.is_empty() {
        errors.required(path.field("image"), "");
    } else if image.trim() != image {
        errors.invalid(path.field("image"), image, "must not have leading or trailing whitespace");
    }
    errors.one_of(
        path.field("imagePullPolicy"),
        container.image_pull_policy.as_deref(),
        &["Always", "IfNotPresent", "Never"],
    );
    validate_container_ports(container.ports.as_deref().unwrap_or_default(), path, errors);
    for (index, variable) in container.env.iter().flatten().enumerate() {
        let path = path.item("env", index);
        path.field("name").require(&variable.name, names::env_name, errors);
        let value = variable.value.as_deref().unwrap_or_default();
        if !value.is_empty() && variable.value_from.is_some() {
            let text = "may not be specified when `value` is not empty";
            errors.invalid(path.field("valueFrom"), "", text);
        }
    }
    let mut mounts = BTreeSet::new();
    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        let path = path.item("volumeMounts", index);
        if mount.name.is_empty() {
            errors.required(path.field("name"), "");
        } else if !volumes.contains(mount.name.as_str()) {
            errors.push(FieldError::not_found(path.field("name"), &mount.name));
        }
        if mount.mount_path.is_empty() {
            errors.required(path.field("mountPath"), "");
        } else if !mounts.insert(&mount.mount_path) {
            errors.invalid(path.field("mountPath"), &mount.mount_path, "must be unique");
        }
    }
    if let Some(resources) = &container.resources {
        validate_resources(resources, path.field("resources"), errors);
    }
    for (field, probe) in [
        ("livenessProbe", &container.liveness_probe),
        ("readinessProbe", &container.readiness_probe),
        ("startupProbe", &container.startup_probe),
    ] {
        if let Some(probe) = probe {
            validate_probe(probe, path.field(field), errors);
        }
    }
}

/// A port number must be between 1 and 65535.
pub(crate) fn validate_port(port: i32, path: impl Into<String>, errors: &mut Errors) {
    if !(1..=65535).contains(&port) {
        errors.invalid(path, port, "must be between 1 and 65535, inclusive");
    }
}

fn validate_container_ports(ports: &[ContainerPort], path: Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (index, port) in ports.iter().enumerate() {
        let path = path.item("ports", index);
        if port.container_port == 0 {
            errors.required(path.field("containerPort"), "");
        } else {
            validate_port(port.container_port, path.field("containerPort"), errors);
        }
        if let Some(host) = port.host_port.filter(|port| *port != 0) {
            validate_port(host, path.field("hostPort"), errors);
        }
        errors.one_of(path.field("protocol"), port.protocol.as_deref(), &["TCP", "UDP", "SCTP"]);
        if let Some(name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            if let Err(message) = names::port_name(name) {
                errors.invalid(path.field("name"), name, message);
            } else if !seen.insert(name) {
                errors.duplicate(path.field("name"), name);
            }
        }
    }
}

pub(super) fn validate_resources(
    resources: &ResourceRequirements,
    path: Path<'_>,
    errors: &mut Errors,
) {
    let empty = BTreeMap::new();
    let limits = resources.limits.as_ref().unwrap_or(&empty);
    let requests = resources.requests.as_ref().unwrap_or(&empty);
    for (field, list) in [("limits", limits), ("requests", requests)] {
        for (name, quantity) in list {
            let parsed = validate_quantity(quantity, path.key(field, name), errors);
            let Some(parsed) = parsed.filter(|_| field == "requests") else { continue };
            let exceeded = |limit: &str| Quantity::parse(limit).is_ok_and(|limit| parsed > limit);
            if let Some(limit) = limits.get(name).filter(|limit| exceeded(&limit.0)) {
                let text = format!("must be less than or equal to {name} limit of {}", limit.0);
                errors.invalid(path.field(field), &quantity.0, text);
            }
        }
    }
}

/// What a pod takes is never less than nothing: else it would give to quotas and nodes. The
/// quantity, when it is valid.
fn validate_quantity(
    quantity: &ApiQuantity,
    path: Path<'_>,
    errors: &mut Errors,
) -> Option<Quantity> {
    match Quantity::parse(&quantity.0) {
        Err(error) => errors.invalid(path, &quantity.0, error.to_string()),
        Ok(parsed) if parsed.is_negative() => {
            errors.invalid(path, &quantity.0, "must be greater than or equal to 0");
        }
        Ok(parsed) => return Some(parsed),
    }
    None
}

fn validate_probe(probe: &Probe, path: Path<'_>, errors: &mut Errors) {
    let handlers = [
        probe.exec.is_some(),
        probe.http_get.is_some(),
        probe.tcp_socket.is_some(),
        probe.grpc.is_some(),
    ];
    match handlers.into_iter().filter(|set| *set).count() {
        0 => errors.required(path, "must specify a handler type"),
        1 => {}
        _ => errors.forbidden(path, "may not specify more than 1 handler type"),
    }
    for (field, value) in [
        ("initialDelaySeconds", probe.initial_delay_seconds),
        ("timeoutSeconds", probe.timeout_seconds),
        ("periodSeconds", probe.period_seconds),
        ("successThreshold", probe.success_threshold),
        ("failureThreshold", probe.failure_threshold),
    ] {
        errors.non_negative(path.field(field), value.map(i64::from));
    }
}
