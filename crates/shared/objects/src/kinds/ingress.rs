//! Ingress kind: validation and table columns. An ingress controller serves the objects; none is
//! built in.

use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend};

use super::cells;
use crate::domain::ingress::CLASS_ANNOTATION;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, pod_spec, ratchet};

kind!(Ingress {
    singular: "ingress",
    short_names: &["ing"],
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "CLASS", "HOSTS", "ADDRESS", "PORTS", "AGE"],
});

impl Typed for Ingress {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default().load_balancer.get_or_insert_default();
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = self.spec.clone().unwrap_or_default();
        let rules = spec.rules.as_deref().unwrap_or_default();
        if rules.is_empty() && spec.default_backend.is_none() {
            let text = "either `defaultBackend` or `rules` must be specified";
            errors.invalid("spec", serde_json::json!({}), text);
        }
        errors.check(
            "spec.ingressClassName",
            spec.ingress_class_name.as_deref(),
            names::dns1123_subdomain,
        );
        if let Some(backend) = &spec.default_backend {
            validate_backend(backend, "spec.defaultBackend", errors);
        }
        for (index, tls) in spec.tls.iter().flatten().enumerate() {
            for (host_index, host) in tls.hosts.iter().flatten().enumerate() {
                let path = format!("spec.tls[{index}].hosts[{host_index}]");
                validate_dns_name(host, &path, errors);
            }
        }
        for (index, rule) in rules.iter().enumerate() {
            if let Some(host) = rule.host.as_deref().filter(|host| !host.is_empty()) {
                validate_host(host, &format!("spec.rules[{index}].host"), errors);
            }
            let Some(http) = &rule.http else { continue };
            let path = format!("spec.rules[{index}].http.paths");
            if http.paths.is_empty() {
                errors.required(&path, "");
            }
            for (path_index, one) in http.paths.iter().enumerate() {
                validate_path(one, &format!("{path}[{path_index}]"), errors);
            }
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
        // As in Kubernetes, an update may let them differ, to migrate between controllers.
        let class = self.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref());
        let annotated =
            self.metadata.annotations.as_ref().and_then(|all| all.get(CLASS_ANNOTATION));
        if let (None, Some(class), Some(annotated)) = (old, class, annotated)
            && class != annotated
        {
            let text = "must match `ingressClassName` when both are specified";
            errors.invalid(format!("annotations.{CLASS_ANNOTATION}"), annotated, text);
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let rules = spec.rules.unwrap_or_default();
        let hosts = rules.into_iter().filter_map(|rule| rule.host).filter(|host| !host.is_empty());
        let balancer = self.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        let points = balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
        let addresses: Vec<String> = points
            .filter_map(|point| point.ip.clone().or_else(|| point.hostname.clone()))
            .collect();
        let tls = spec.tls.is_some_and(|tls| !tls.is_empty());
        vec![
            spec.ingress_class_name.unwrap_or_else(|| "<none>".into()),
            cells::shortened(&hosts.collect::<Vec<_>>(), 3, ",", "*"),
            addresses.join(","),
            if tls { "80, 443".into() } else { "80".into() },
        ]
    }
}

/// The rules that a stored Ingress may violate.
fn validate_ratcheted(ingress: &Ingress, errors: &mut Errors) {
    let Some(spec) = &ingress.spec else { return };
    for (index, tls) in spec.tls.iter().flatten().enumerate() {
        errors.check(
            format!("spec.tls[{index}].secretName"),
            names::non_empty(&tls.secret_name),
            names::dns1123_subdomain,
        );
    }
    if let Some(backend) = &spec.default_backend {
        validate_resource(backend, "spec.defaultBackend", errors);
    }
    for (index, rule) in spec.rules.iter().flatten().enumerate() {
        for (path_index, one) in rule.http.iter().flat_map(|http| &http.paths).enumerate() {
            let path = format!("spec.rules[{index}].http.paths[{path_index}]");
            let text = one.path.as_deref().unwrap_or_default();
            for suffix in ["/..", "/."] {
                if one.path_type != "ImplementationSpecific" && text.ends_with(suffix) {
                    errors.invalid(
                        format!("{path}.path"),
                        text,
                        format!("cannot end with '{suffix}'"),
                    );
                }
            }
            validate_resource(&one.backend, &format!("{path}.backend"), errors);
        }
    }
}

fn validate_resource(backend: &IngressBackend, path: &str, errors: &mut Errors) {
    if let Some(resource) = &backend.resource {
        let (group, path) = (resource.api_group.as_deref(), format!("{path}.resource"));
        validate_reference(group, &resource.kind, &resource.name, &path, errors);
    }
}

/// Checks a reference to an object of any kind.
pub(super) fn validate_reference(
    api_group: Option<&str>,
    kind: &str,
    name: &str,
    path: &str,
    errors: &mut Errors,
) {
    errors.check(format!("{path}.apiGroup"), api_group, names::dns1123_subdomain);
    for (field, value) in [("kind", kind), ("name", name)] {
        errors.required_name(format!("{path}.{field}"), value, names::path_segment);
    }
}

fn validate_host(host: &str, path: &str, errors: &mut Errors) {
    if host.parse::<IpAddr>().is_ok() {
        errors.invalid(path, host, "must be a DNS name, not an IP address");
        return;
    }
    validate_dns_name(host, path, errors);
}

fn validate_dns_name(host: &str, path: &str, errors: &mut Errors) {
    if let Err(message) = names::dns1123_subdomain(host.strip_prefix("*.").unwrap_or(host)) {
        errors.invalid(path, host, message);
    }
}

fn validate_path(one: &HTTPIngressPath, path: &str, errors: &mut Errors) {
    let kinds = ["Exact", "ImplementationSpecific", "Prefix"];
    let text = one.path.as_deref().unwrap_or_default();
    if one.path_type.is_empty() {
        errors.required(format!("{path}.pathType"), "pathType must be specified");
    } else {
        errors.one_of(format!("{path}.pathType"), Some(&one.path_type), &kinds);
    }
    let strict = one.path_type != "ImplementationSpecific";
    if (strict || !text.is_empty()) && !text.starts_with('/') {
        errors.invalid(format!("{path}.path"), text, "must be an absolute path");
    } else if strict {
        for part in ["//", "/./", "/../", "%2f", "%2F"] {
            if text.contains(part) {
                errors.invalid(format!("{path}.path"), text, format!("must not contain '{part}'"));
            }
        }
    }
    validate_backend(&one.backend, &format!("{path}.backend"), errors);
}

fn validate_backend(backend: &IngressBackend, path: &str, errors: &mut Errors) {
    let service = match (&backend.service, &backend.resource) {
        (Some(_), Some(_)) => {
            errors.invalid(path, "", "cannot set both resource and service backends");
            return;
        }
        (None, None) => {
            errors.required(path, "a service or a resource backend is required");
            return;
        }
        (None, Some(_)) => return,
        (Some(service), None) => service,
    };
    errors.required_name(format!("{path}.service.name"), &service.name, names::service_name);
    let port = service.port.clone().unwrap_or_default();
    let name = port.name.as_deref().unwrap_or_default();
    match (name, port.number.unwrap_or(0)) {
        ("", 0) => {
            errors.required(format!("{path}.service.port"), "port name or number is required")
        }
        ("", number) => {
            pod_spec::validate_port(number, format!("{path}.service.port.number"), errors);
        }
        (name, 0) => {
            errors.check(format!("{path}.service.port.name"), Some(name), names::port_name)
        }
        _ => errors.invalid(
            format!("{path}.service.port"),
            "",
            "cannot set both port name & port number",
        ),
    }
}

#[cfg(test)]
#[path = "ingress_test.rs"]
mod tests;
