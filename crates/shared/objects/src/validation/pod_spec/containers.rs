//! Container rules: restart, resize and termination policies. Calls the per-container rules of
//! the other topics.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, PodSpec};

use super::path::{Path, count, indexed};
use super::{env, network, os, probes, resources, security, volumes};
use crate::error::Errors;

const MAX_RESTART_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;

/// The init containers and the regular containers.
pub(super) fn all(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

pub(super) fn check(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    for (index, container) in indexed(&spec.init_containers) {
        let path = path.item("initContainers", index);
        check_container(container, spec, path, errors);
        check_init_container(container, path, errors);
        // Init containers run one at a time.
        network::check_ports(container, spec, &mut BTreeSet::new(), path, errors);
    }
    let mut host_ports = BTreeSet::new();
    for (index, container) in spec.containers.iter().enumerate() {
        let path = path.item("containers", index);
        check_container(container, spec, path, errors);
        network::check_ports(container, spec, &mut host_ports, path, errors);
    }
}

pub(super) fn check_container(
    container: &Container,
    spec: &PodSpec,
    path: Path<'_>,
    errors: &mut Errors,
) {
    check_restart_policy(container, path, errors);
    env::check(container, path, errors);
    volumes::check_mounts(container, spec, path, errors);
    probes::check(container, spec, path, errors);
    if let Some(requirements) = &container.resources {
        resources::check(requirements, path.field("resources"), errors);
        resources::check_claims(requirements, spec, path.field("resources"), errors);
    }
    if let Some(context) = &container.security_context {
        security::check_container(context, spec, path.field("securityContext"), errors);
        os::check_container(context, spec, path.field("securityContext"), errors);
    }
    errors.one_of(
        path.field("terminationMessagePolicy"),
        container.termination_message_policy.as_deref(),
        &["File", "FallbackToLogsOnError"],
    );
    let mut resized = BTreeSet::new();
    for (index, policy) in indexed(&container.resize_policy) {
        let (name, restart) = (policy.resource_name.as_str(), policy.restart_policy.as_str());
        if !resized.insert(name) {
            errors.duplicate(path.item("resizePolicy", index), name);
        }
        let path = path.field("resizePolicy");
        errors.one_of(path, Some(name), &["cpu", "memory"]);
        errors.one_of(path, Some(restart), &["NotRequired", "RestartContainer"]);
        if spec.restart_policy.as_deref() == Some("Never") && restart != "NotRequired" {
            errors.invalid(path, restart, "must be 'NotRequired' when `restartPolicy` is 'Never'");
        }
    }
}

fn check_restart_policy(container: &Container, path: Path<'_>, errors: &mut Errors) {
    let policy = container.restart_policy.as_deref();
    errors.one_of(path.field("restartPolicy"), policy, &["Always", "Never", "OnFailure"]);
    let rules = count(&container.restart_policy_rules);
    if rules > 0 && policy.is_none() {
        errors.required(path.field("restartPolicy"), "must be set when restartPolicyRules is");
    }
    errors.at_most(path.field("restartPolicyRules"), rules, MAX_RESTART_RULES);
    for (index, rule) in indexed(&container.restart_policy_rules) {
        let path = path.item("restartPolicyRules", index);
        let actions = ["Restart", "RestartAllContainers"];
        errors.one_of(path.field("action"), Some(rule.action.as_str()), &actions);
        let path = path.field("exitCodes");
        let Some(codes) = &rule.exit_codes else {
            errors.required(path, "");
            continue;
        };
        errors.one_of(path.field("operator"), Some(codes.operator.as_str()), &["In", "NotIn"]);
        errors.at_most(path.field("values"), count(&codes.values), MAX_EXIT_CODES);
    }
}

fn check_init_container(container: &Container, path: Path<'_>, errors: &mut Errors) {
    if container.restart_policy.as_deref() == Some("Always") {
        return;
    }
    for (field, set) in [
        ("lifecycle", container.lifecycle.is_some()),
        ("livenessProbe", container.liveness_probe.is_some()),
        ("readinessProbe", container.readiness_probe.is_some()),
        ("startupProbe", container.startup_probe.is_some()),
    ] {
        if set {
            let text = "may not be set for init containers without restartPolicy=Always";
            path.field(field).forbid(text, errors);
        }
    }
}
