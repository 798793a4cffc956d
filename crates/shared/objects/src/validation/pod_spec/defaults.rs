//! Pod spec defaulting.
//!
//! A stored template is defaulted again on every update. A new default must therefore leave it
//! equal according to [`crate::semantic`]; otherwise an unrelated update rolls the workload.

use k8s_openapi::api::core::v1::{
    Container, HTTPGetAction, PodSpec, PodTemplateSpec, Probe, ResourceFieldSelector, Volume,
};

use super::path::given;
use crate::values::quantity::{canonicalize, canonicalize_list};

/// Sets `field` when it is unset or empty.
pub(crate) fn default_text(field: &mut Option<String>, value: &str) {
    if field.as_deref().unwrap_or_default().is_empty() {
        *field = Some(value.to_owned());
    }
}

/// Kubernetes' defaults of a pod spec.
pub(crate) fn default_spec(spec: &mut PodSpec) {
    default_text(&mut spec.restart_policy, "Always");
    default_text(&mut spec.dns_policy, "ClusterFirst");
    default_text(&mut spec.scheduler_name, "default-scheduler");
    spec.termination_grace_period_seconds.get_or_insert(30);
    spec.security_context.get_or_insert_default();
    spec.enable_service_links.get_or_insert(true);
    let init = spec.init_containers.iter_mut().flatten();
    for container in spec.containers.iter_mut().chain(init) {
        default_container(container);
    }
    for volume in spec.volumes.iter_mut().flatten() {
        default_volume(volume);
    }
    canonicalize_list(&mut spec.overhead);
    if let Some(resources) = &mut spec.resources {
        canonicalize_list(&mut resources.limits);
        canonicalize_list(&mut resources.requests);
    }
}

/// Kubernetes' defaults of a Pod, which has more of them than a template.
pub(crate) fn default_pod(spec: &mut PodSpec) {
    default_spec(spec);
    // `serviceAccount` is the deprecated name of the same field.
    let account = given(&spec.service_account_name).or(given(&spec.service_account));
    if let Some(account) = account.map(str::to_owned) {
        spec.service_account = Some(account.clone());
        spec.service_account_name = Some(account);
    }
    if let Some(seconds) = spec.termination_grace_period_seconds.as_mut().filter(|s| **s < 0) {
        *seconds = 1;
    }
    let host_network = spec.host_network == Some(true);
    let init = spec.init_containers.iter_mut().flatten();
    for container in spec.containers.iter_mut().chain(init) {
        for port in container.ports.iter_mut().flatten() {
            if host_network && port.host_port.unwrap_or(0) == 0 {
                port.host_port = Some(port.container_port);
            }
        }
        // A limit without a request is a request too. In a template, that request would forbid
        // lowering the limit later.
        if let Some(resources) = &mut container.resources
            && let Some(limits) = &resources.limits
        {
            let requests = resources.requests.get_or_insert_default();
            for (name, limit) in limits {
                requests.entry(name.clone()).or_insert_with(|| limit.clone());
            }
        }
    }
}

/// Kubernetes' defaults of a pod template.
pub(crate) fn default_template(template: &mut PodTemplateSpec) {
    if let Some(pod) = &mut template.spec {
        default_spec(pod);
    }
}

fn default_container(container: &mut Container) {
    default_text(&mut container.termination_message_path, "/dev/termination-log");
    default_text(&mut container.termination_message_policy, "File");
    let image = container.image.as_deref().unwrap_or_default();
    // "latest" moves, so it is asked for each time; anything else that is here is good enough.
    let policy = if is_latest(image) { "Always" } else { "IfNotPresent" };
    default_text(&mut container.image_pull_policy, policy);
    for port in container.ports.iter_mut().flatten() {
        default_text(&mut port.protocol, "TCP");
    }
    let probes = [
        &mut container.liveness_probe,
        &mut container.readiness_probe,
        &mut container.startup_probe,
    ];
    for probe in probes.into_iter().flatten() {
        default_probe(probe);
    }
    if let Some(lifecycle) = &mut container.lifecycle {
        for hook in [&mut lifecycle.post_start, &mut lifecycle.pre_stop].into_iter().flatten() {
            default_http(&mut hook.http_get);
        }
    }
    let resources = container.resources.get_or_insert_default();
    canonicalize_list(&mut resources.limits);
    canonicalize_list(&mut resources.requests);
    for variable in container.env.iter_mut().flatten() {
        let Some(source) = &mut variable.value_from else { continue };
        if let Some(field) = &mut source.field_ref {
            default_text(&mut field.api_version, "v1");
        }
        canonicalize_divisor(&mut source.resource_field_ref);
    }
}

fn canonicalize_divisor(selector: &mut Option<ResourceFieldSelector>) {
    if let Some(divisor) = selector.as_mut().and_then(|selector| selector.divisor.as_mut()) {
        canonicalize(divisor);
    }
}

fn default_volume_details(volume: &mut Volume) {
    if let Some(limit) = volume.empty_dir.as_mut().and_then(|source| source.size_limit.as_mut()) {
        canonicalize(limit);
    }
    let direct = volume.downward_api.iter_mut().map(|source| &mut source.items);
    let sources = volume.projected.iter_mut().flat_map(|all| all.sources.iter_mut().flatten());
    let projected = sources.filter_map(|source| source.downward_api.as_mut());
    for file in direct.chain(projected.map(|source| &mut source.items)).flatten().flatten() {
        if let Some(field) = &mut file.field_ref {
            default_text(&mut field.api_version, "v1");
        }
        canonicalize_divisor(&mut file.resource_field_ref);
    }
    let claim = volume.ephemeral.as_mut().and_then(|source| source.volume_claim_template.as_mut());
    let Some(claim) = claim else { return };
    claim.spec.volume_mode.get_or_insert_with(|| "Filesystem".to_owned());
    if let Some(resources) = &mut claim.spec.resources {
        canonicalize_list(&mut resources.limits);
        canonicalize_list(&mut resources.requests);
    }
}

fn default_probe(probe: &mut Probe) {
    for (field, default) in [
        (&mut probe.timeout_seconds, 1),
        (&mut probe.period_seconds, 10),
        (&mut probe.success_threshold, 1),
        (&mut probe.failure_threshold, 3),
    ] {
        if field.unwrap_or(0) == 0 {
            *field = Some(default);
        }
    }
    if let Some(grpc) = &mut probe.grpc {
        grpc.service.get_or_insert_default();
    }
    default_http(&mut probe.http_get);
}

fn default_http(action: &mut Option<HTTPGetAction>) {
    if let Some(http) = action {
        default_text(&mut http.path, "/");
        default_text(&mut http.scheme, "HTTP");
    }
}

fn default_volume(volume: &mut Volume) {
    const MODE: i32 = 0o644;
    default_volume_details(volume);
    if let Some(source) = &mut volume.downward_api {
        source.default_mode.get_or_insert(MODE);
    }
    if let Some(projected) = &mut volume.projected {
        projected.default_mode.get_or_insert(MODE);
        let sources = projected.sources.iter_mut().flatten();
        for token in sources.filter_map(|source| source.service_account_token.as_mut()) {
            token.expiration_seconds.get_or_insert(3600);
        }
    }
    if let Some(source) = &mut volume.config_map {
        source.default_mode.get_or_insert(MODE);
    }
    if let Some(source) = &mut volume.secret {
        source.default_mode.get_or_insert(MODE);
    }
    if let Some(source) = &mut volume.host_path {
        source.type_.get_or_insert_default();
    }
    if *volume == (Volume { name: volume.name.clone(), ..Volume::default() }) {
        volume.empty_dir.get_or_insert_default();
    }
}

/// Whether the image is a well-formed reference with the tag `latest` or none, and no digest.
fn is_latest(image: &str) -> bool {
    let name = image.strip_suffix(":latest").unwrap_or(image);
    let repository = match name.split_once('/') {
        Some((host, rest)) if host.contains(['.', ':']) && !host.starts_with('.') => rest,
        _ => name,
    };
    let edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    repository.split('/').all(|part| {
        part.starts_with(edge)
            && part.ends_with(edge)
            && part.chars().all(|c| edge(c) || "._-".contains(c))
    })
}
