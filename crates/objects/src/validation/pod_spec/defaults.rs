//! Pod spec defaulting.
//!
//! A stored template is defaulted again on every update. A new default must therefore leave it
//! equal according to [`crate::semantic`]; otherwise an unrelated update rolls the workload.

use k8s_openapi::api::core::v1::{
    Container, PodSpec, PodTemplateSpec, Probe, ResourceFieldSelector, Volume,
};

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

/// A limit without a request is a request too. Only pods say so: in a template it would be a
/// request that nobody has made, and that forbids a lower limit later.
pub(crate) fn request_limits(spec: &mut PodSpec) {
    let init = spec.init_containers.iter_mut().flatten();
    for container in spec.containers.iter_mut().chain(init) {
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

fn canonicalize_volume(volume: &mut Volume) {
    if let Some(limit) = volume.empty_dir.as_mut().and_then(|source| source.size_limit.as_mut()) {
        canonicalize(limit);
    }
    let direct = volume.downward_api.iter_mut().map(|source| &mut source.items);
    let sources = volume.projected.iter_mut().flat_map(|all| all.sources.iter_mut().flatten());
    let projected = sources.filter_map(|source| source.downward_api.as_mut());
    for file in direct.chain(projected.map(|source| &mut source.items)).flatten().flatten() {
        canonicalize_divisor(&mut file.resource_field_ref);
    }
    let claim = volume.ephemeral.as_mut().and_then(|source| source.volume_claim_template.as_mut());
    if let Some(resources) = claim.and_then(|claim| claim.spec.resources.as_mut()) {
        canonicalize_list(&mut resources.limits);
        canonicalize_list(&mut resources.requests);
    }
}

fn default_probe(probe: &mut Probe) {
    probe.timeout_seconds.get_or_insert(1);
    probe.period_seconds.get_or_insert(10);
    probe.success_threshold.get_or_insert(1);
    probe.failure_threshold.get_or_insert(3);
    if let Some(http) = &mut probe.http_get {
        default_text(&mut http.path, "/");
        default_text(&mut http.scheme, "HTTP");
    }
}

fn default_volume(volume: &mut Volume) {
    const MODE: i32 = 0o644;
    canonicalize_volume(volume);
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

/// Is it the moving tag: none or `latest`, without a digest?
fn is_latest(image: &str) -> bool {
    if image.contains('@') {
        return false;
    }
    let last = image.rsplit('/').next().unwrap_or(image);
    last.split_once(':').is_none_or(|(_, tag)| tag == "latest")
}
