//! Rules for probes and lifecycle hooks.

use k8s_openapi::api::core::v1::{
    Container, ExecAction, HTTPGetAction, LifecycleHandler, PodSpec, Probe, TCPSocketAction,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::path::{Path, count, given};
use super::structure::validate_port;
use crate::error::Errors;
use crate::validation::names;

pub(super) fn check(container: &Container, spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    for (field, probe) in [
        ("livenessProbe", &container.liveness_probe),
        ("readinessProbe", &container.readiness_probe),
        ("startupProbe", &container.startup_probe),
    ] {
        if let Some(probe) = probe {
            check_probe(probe, field == "readinessProbe", path.field(field), errors);
        }
    }
    let Some(lifecycle) = &container.lifecycle else { return };
    for (field, hook) in
        [("lifecycle.postStart", &lifecycle.post_start), ("lifecycle.preStop", &lifecycle.pre_stop)]
    {
        if let Some(hook) = hook {
            check_hook(hook, spec, path.field(field), errors);
        }
    }
}

fn check_probe(probe: &Probe, readiness: bool, path: Path<'_>, errors: &mut Errors) {
    check_actions(&probe.exec, &probe.http_get, &probe.tcp_socket, path, errors);
    if let Some(grpc) = &probe.grpc {
        validate_port(grpc.port, path.field("grpc.port"), errors);
    }
    if let Some(threshold) = probe.success_threshold.filter(|count| !readiness && *count > 1) {
        errors.invalid(path.field("successThreshold"), threshold, "must be 1");
    }
    let Some(seconds) = probe.termination_grace_period_seconds else { return };
    let path = path.field("terminationGracePeriodSeconds");
    if readiness {
        errors.invalid(path, seconds, "must not be set for readinessProbes");
    } else if seconds <= 0 {
        errors.invalid(path, seconds, "must be greater than 0");
    }
}

fn check_hook(hook: &LifecycleHandler, spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    let handlers = [
        ("exec", hook.exec.is_some()),
        ("httpGet", hook.http_get.is_some()),
        ("tcpSocket", hook.tcp_socket.is_some()),
        ("sleep", hook.sleep.is_some()),
    ];
    if !path.exclusive(&handlers, "handler type", errors) {
        errors.required(path, "must specify a handler type");
    }
    check_actions(&hook.exec, &hook.http_get, &hook.tcp_socket, path, errors);
    if let (Some(sleep), Some(grace)) = (&hook.sleep, spec.termination_grace_period_seconds)
        && !(0..=grace).contains(&sleep.seconds)
    {
        let text =
            format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.invalid(path.field("sleep"), sleep.seconds, text);
    }
}

fn check_actions(
    exec: &Option<ExecAction>,
    http: &Option<HTTPGetAction>,
    tcp: &Option<TCPSocketAction>,
    path: Path<'_>,
    errors: &mut Errors,
) {
    if exec.as_ref().is_some_and(|exec| count(&exec.command) == 0) {
        errors.required(path.field("exec.command"), "");
    }
    if let Some(http) = http {
        check_port(&http.port, path.field("httpGet.port"), errors);
        errors.one_of(path.field("httpGet.scheme"), given(&http.scheme), &["HTTP", "HTTPS"]);
        for header in http.http_headers.iter().flatten() {
            let name = &header.name;
            if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
                let text = "a valid HTTP header must consist of alphanumeric characters or '-'";
                errors.invalid(path.field("httpGet.httpHeaders"), name, text);
            }
        }
    }
    if let Some(tcp) = tcp {
        check_port(&tcp.port, path.field("tcpSocket.port"), errors);
    }
}

fn check_port(port: &IntOrString, path: Path<'_>, errors: &mut Errors) {
    match port {
        IntOrString::Int(number) => validate_port(*number, path, errors),
        IntOrString::String(name) => path.check(name, names::port_name, errors),
    }
}
