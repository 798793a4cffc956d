//! Service kind: defaults, validation and table columns.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::load_balancer::SOURCE_RANGES;
use crate::validation::{fields, names, pod_spec, ratchet};

/// Default and maximum of `sessionAffinityConfig.clientIP.timeoutSeconds`.
const DEFAULT_AFFINITY_SECONDS: i32 = 10_800;
const MAX_AFFINITY_SECONDS: i32 = 86_400;
/// Limit on ports times addresses: every node has an nftables chain for each pair.
const MAX_FRONTENDS: usize = 4096;

kind!(Service {
    singular: "service",
    short_names: &["svc"],
    categories: &["all"],
    has_status: true,
    on_restore: RollBack,
    selectable: &["spec.clusterIP", "spec.type"],
    columns: ["NAME", "TYPE", "CLUSTER-IP", "EXTERNAL-IP", "PORT(S)", "AGE"],
    wide: ["SELECTOR"],
});

impl Typed for Service {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default().load_balancer.get_or_insert_default();
        let spec = self.spec.get_or_insert_default();
        pod_spec::default_text(&mut spec.type_, "ClusterIP");
        pod_spec::default_text(&mut spec.session_affinity, "None");
        if spec.session_affinity.as_deref() == Some("ClientIP") {
            let config = spec.session_affinity_config.get_or_insert_default();
            let client_ip = config.client_ip.get_or_insert_default();
            client_ip.timeout_seconds.get_or_insert(DEFAULT_AFFINITY_SECONDS);
        } else {
            spec.session_affinity_config = None;
        }
        let external = spec.type_.as_deref() == Some("ExternalName");
        for port in spec.ports.iter_mut().flatten() {
            pod_spec::default_text(&mut port.protocol, "TCP");
            // Clients that send protobuf cannot leave it out.
            let unset = [IntOrString::Int(0), IntOrString::String(String::new())];
            if port.target_port.as_ref().is_none_or(|target| unset.contains(target)) {
                port.target_port = Some(IntOrString::Int(port.port));
            }
        }
        if external {
            return;
        }
        spec.internal_traffic_policy.get_or_insert_with(|| "Cluster".into());
        if spec.ip_families.as_ref().is_none_or(Vec::is_empty) {
            spec.ip_families = Some(vec!["IPv4".into()]);
        }
        spec.ip_family_policy.get_or_insert_with(|| "SingleStack".into());
        if is_externally_accessible(spec) {
            pod_spec::default_text(&mut spec.external_traffic_policy, "Cluster");
        }
        if is_load_balancer(spec) {
            spec.allocate_load_balancer_node_ports.get_or_insert(true);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let Some(spec) = &self.spec else {
            errors.required("spec", "");
            return;
        };
        errors.one_of(
            "spec.type",
            spec.type_.as_deref(),
            &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"],
        );
        errors.one_of(
            "spec.sessionAffinity",
            spec.session_affinity.as_deref(),
            &["ClientIP", "None"],
        );
        crate::validation::meta::validate_labels(spec.selector.as_ref(), "spec.selector", errors);
        let external = spec.type_.as_deref() == Some("ExternalName");
        let headless = spec.cluster_ip.as_deref() == Some("None");
        if external && spec.external_name.as_deref().unwrap_or_default().is_empty() {
            errors.required("spec.externalName", "");
        }
        if external && spec.cluster_ip.as_deref().is_some_and(|address| !address.is_empty()) {
            errors.forbidden("spec.clusterIPs", "may not be set for ExternalName services");
        }
        if let Some(address) =
            spec.cluster_ip.as_deref().filter(|ip| !ip.is_empty() && *ip != "None")
            && address.parse::<IpAddr>().is_err()
        {
            errors.invalid(
                "spec.clusterIPs[0]",
                address,
                "must be a valid IP address, (e.g. 10.9.8.7)",
            );
        }
        if headless && matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer")) {
            let text = "may not be set to 'None' for NodePort or LoadBalancer services";
            errors.invalid("spec.clusterIPs[0]", "None", text);
        }
        let ports = spec.ports.as_deref().unwrap_or_default();
        if ports.is_empty() && !external && !headless {
            errors.required("spec.ports", "");
        }
        validate_ports(ports, spec.type_.as_deref().unwrap_or_default(), errors);
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if let (Some(new), Some(old)) = (&self.spec, &old.spec)
            && is_load_balancer(new)
            && is_load_balancer(old)
            && new.load_balancer_class != old.load_balancer_class
        {
            let class = &new.load_balancer_class;
            errors.invalid("spec.loadBalancerClass", class, "may not change once set");
        }
        if let (Some(new), Some(old)) = (health_port(self), health_port(old)) {
            errors.immutable("spec.healthCheckNodePort", &new, &old);
        }
        let external = |service: &Self| {
            service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("ExternalName")
        };
        if external(self) || external(old) {
            return;
        }
        let address = |service: &Self| {
            service.spec.as_ref().and_then(|spec| spec.cluster_ip.clone()).unwrap_or_default()
        };
        if !address(old).is_empty() && address(self) != address(old) {
            errors.invalid("spec.clusterIPs[0]", address(self), "may not change once set");
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let none = || "<none>".to_owned();
        let filled = |text: Option<String>| text.filter(|text| !text.is_empty());
        let ports: Vec<String> = spec.ports.iter().flatten().map(shown_port).collect();
        let selector: Vec<String> =
            spec.selector.iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
        let or_none = |list: Vec<String>| if list.is_empty() { none() } else { list.join(",") };
        vec![
            spec.type_.clone().unwrap_or_default(),
            filled(spec.cluster_ip.clone()).unwrap_or_else(none),
            external_address(self),
            or_none(ports),
            or_none(selector),
        ]
    }
}

fn is_load_balancer(spec: &ServiceSpec) -> bool {
    spec.type_.as_deref() == Some("LoadBalancer")
}

/// The health check port, if the Service uses one.
fn health_port(service: &Service) -> Option<i32> {
    let spec = service.spec.as_ref()?;
    let used = is_load_balancer(spec) && spec.external_traffic_policy.as_deref() == Some("Local");
    spec.health_check_node_port.filter(|port| used && *port != 0)
}

fn is_externally_accessible(spec: &ServiceSpec) -> bool {
    match spec.type_.as_deref() {
        Some("NodePort" | "LoadBalancer") => true,
        Some("ClusterIP") => spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty()),
        _ => false,
    }
}

/// Rules that stored Services may violate.
fn validate_ratcheted(service: &Service, errors: &mut Errors) {
    const POLICIES: [&str; 2] = ["Cluster", "Local"];
    let Some(spec) = &service.spec else { return };
    fields::refuse_in_service(spec, errors);
    let name = spec.external_name.as_deref().unwrap_or_default();
    if spec.type_.as_deref() == Some("ExternalName")
        && !name.is_empty()
        && let Err(message) = names::dns1123_subdomain(name.strip_suffix('.').unwrap_or(name))
    {
        errors.invalid("spec.externalName", name, message);
    }
    let internal = spec.internal_traffic_policy.as_deref();
    errors.one_of("spec.internalTrafficPolicy", internal, &POLICIES);
    let external = spec.external_traffic_policy.as_deref().filter(|policy| !policy.is_empty());
    if is_externally_accessible(spec) {
        errors.one_of("spec.externalTrafficPolicy", external, &POLICIES);
    } else if external.is_some() {
        let text = "may only be set for externally-accessible services";
        errors.invalid("spec.externalTrafficPolicy", external, text);
    }
    errors.one_of(
        "spec.trafficDistribution",
        spec.traffic_distribution.as_deref(),
        &["PreferClose", "PreferSameZone", "PreferSameNode"],
    );
    let client_ip = spec.session_affinity_config.as_ref().and_then(|c| c.client_ip.as_ref());
    if let Some(seconds) = client_ip.and_then(|config| config.timeout_seconds)
        && !(1..=MAX_AFFINITY_SECONDS).contains(&seconds)
    {
        let text = format!("must be greater than 0 and less than {MAX_AFFINITY_SECONDS}");
        errors.invalid("spec.sessionAffinityConfig.clientIP.timeoutSeconds", seconds, text);
    }
    let mut node_ports = BTreeSet::new();
    for (index, port) in spec.ports.iter().flatten().enumerate() {
        if let Some(number) = port.node_port.filter(|number| *number != 0) {
            let path = format!("spec.ports[{index}].nodePort");
            pod_spec::validate_port(number, &path, errors);
            if !node_ports.insert((number, port.protocol.as_deref())) {
                errors.duplicate(path, number);
            }
        }
        let path = format!("spec.ports[{index}].appProtocol");
        errors.check(path, port.app_protocol.as_deref(), names::label_key);
    }
    validate_load_balancer(spec, errors);
    validate_addresses(spec, errors);
    validate_frontends(spec, errors);
    validate_annotations(service, spec, errors);
}

fn validate_frontends(spec: &ServiceSpec, errors: &mut Errors) {
    let of_type = match spec.type_.as_deref() {
        _ if spec.cluster_ip.as_deref() == Some("None") => 0,
        Some("ExternalName") => return,
        Some("LoadBalancer") => 3,
        Some("NodePort") => 2,
        _ => 1,
    };
    let addresses = of_type + spec.external_ips.as_ref().map_or(0, Vec::len);
    let ports = spec.ports.as_ref().map_or(0, Vec::len);
    if ports.saturating_mul(addresses) > MAX_FRONTENDS {
        let text = format!(
            "{ports} ports on {addresses} addresses exceed the limit of {MAX_FRONTENDS} \
             combinations; use fewer ports or externalIPs, or split the Service"
        );
        errors.forbidden("spec.ports", text);
    }
}

fn validate_addresses(spec: &ServiceSpec, errors: &mut Errors) {
    let families = spec.ip_families.as_deref().unwrap_or_default();
    let addresses = spec.cluster_ips.as_deref().unwrap_or_default();
    if spec.type_.as_deref() == Some("ExternalName") {
        for (field, set) in [
            ("clusterIPs", !addresses.is_empty() && names::non_empty(&spec.cluster_ip).is_none()),
            ("ipFamilies", !families.is_empty()),
            ("ipFamilyPolicy", spec.ip_family_policy.is_some()),
        ] {
            if set {
                let text = "may not be set for ExternalName services";
                errors.forbidden(format!("spec.{field}"), text);
            }
        }
    } else if !addresses.is_empty()
        && addresses != spec.cluster_ip.as_slice()
        // IPv6 addresses have an error of their own.
        && !addresses.iter().any(|address| address.contains(':'))
    {
        errors.invalid("spec.clusterIPs", addresses, "must be omitted, or list only `clusterIP`");
    }
    errors.one_of(
        "spec.ipFamilyPolicy",
        spec.ip_family_policy.as_deref(),
        &["PreferDualStack", "RequireDualStack", "SingleStack"],
    );
    for (index, family) in families.iter().enumerate() {
        errors.one_of(
            format!("spec.ipFamilies[{index}]"),
            Some(family.as_str()),
            &["IPv4", "IPv6"],
        );
    }
    if families.iter().filter(|family| *family == "IPv4").count() > 1 {
        errors.duplicate("spec.ipFamilies[1]", "IPv4");
    }
    for (index, address) in spec.external_ips.iter().flatten().enumerate() {
        let path = format!("spec.externalIPs[{index}]");
        if address.parse::<IpAddr>().is_err() {
            errors.invalid(path, address, "must be a valid IP address, (e.g. 10.9.8.7)");
        } else if address.parse::<Ipv4Addr>().is_ok_and(|address| address.is_loopback()) {
            errors.invalid(path, address, "may not be in the loopback range (127.0.0.0/8)");
        } else {
            errors.check(path, Some(address), names::routable_ip);
        }
    }
    if let Some(port) = spec.health_check_node_port.filter(|port| *port != 0) {
        pod_spec::validate_port(port, "spec.healthCheckNodePort", errors);
    }
}

fn validate_annotations(service: &Service, spec: &ServiceSpec, errors: &mut Errors) {
    const MODE: &str = "service.kubernetes.io/topology-mode";
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    let Some(annotations) = &service.metadata.annotations else { return };
    if let (Some(mode), Some(hints)) = (annotations.get(MODE), annotations.get(HINTS))
        && mode != hints
    {
        let text = format!("must match annotations[{HINTS}] when both are specified");
        errors.invalid(format!("metadata.annotations[{MODE}]"), mode, text);
    }
    let overridden = spec.load_balancer_source_ranges.as_ref().is_some_and(|all| !all.is_empty());
    let Some(ranges) = annotations.get(SOURCE_RANGES).filter(|_| !overridden) else { return };
    let path = format!("metadata.annotations[{SOURCE_RANGES}]");
    if !is_load_balancer(spec) {
        errors.forbidden(path, "may only be used when `type` is 'LoadBalancer'");
    } else if !ranges.trim().is_empty() {
        for range in ranges.split(',') {
            errors.check(&path, Some(range.trim()), names::cidr);
        }
    }
}

fn validate_load_balancer(spec: &ServiceSpec, errors: &mut Errors) {
    let ranges = spec.load_balancer_source_ranges.as_deref().unwrap_or_default();
    for (field, set) in [
        ("allocateLoadBalancerNodePorts", spec.allocate_load_balancer_node_ports.is_some()),
        ("loadBalancerClass", spec.load_balancer_class.is_some()),
        ("loadBalancerSourceRanges", !ranges.is_empty()),
    ] {
        if set && !is_load_balancer(spec) {
            let text = "may only be used when `type` is 'LoadBalancer'";
            errors.forbidden(format!("spec.{field}"), text);
        }
    }
    errors.check("spec.loadBalancerClass", spec.load_balancer_class.as_deref(), names::label_key);
    for (index, range) in ranges.iter().enumerate() {
        let path = format!("spec.loadBalancerSourceRanges[{index}]");
        errors.check(path, Some(range.trim()), names::cidr);
    }
}

fn validate_ports(ports: &[ServicePort], service_type: &str, errors: &mut Errors) {
    let mut names = BTreeSet::new();
    let mut numbers = BTreeSet::new();
    for (index, port) in ports.iter().enumerate() {
        let path = format!("spec.ports[{index}]");
        let name = port.name.as_deref().unwrap_or_default();
        if name.is_empty() && ports.len() > 1 {
            errors.required(format!("{path}.name"), "");
        } else if !name.is_empty() {
            if let Err(message) = names::dns1123_label(name) {
                errors.invalid(format!("{path}.name"), name, message);
            } else if !names.insert(name) {
                errors.duplicate(format!("{path}.name"), name);
            }
        }
        pod_spec::validate_port(port.port, format!("{path}.port"), errors);
        errors.one_of(
            format!("{path}.protocol"),
            port.protocol.as_deref(),
            &["SCTP", "TCP", "UDP"],
        );
        if !numbers.insert((port.port, port.protocol.clone())) {
            errors.duplicate(path.clone(), port);
        }
        match &port.target_port {
            Some(IntOrString::Int(number)) => {
                pod_spec::validate_port(*number, format!("{path}.targetPort"), errors);
            }
            Some(IntOrString::String(name)) => {
                errors.check(format!("{path}.targetPort"), Some(name), names::port_name)
            }
            None => {}
        }
        if service_type == "ClusterIP" && port.node_port.is_some_and(|port| port != 0) {
            errors.forbidden(
                format!("{path}.nodePort"),
                "may not be used when `type` is 'ClusterIP'",
            );
        }
    }
}

fn shown_port(port: &ServicePort) -> String {
    let protocol = port.protocol.as_deref().unwrap_or("TCP");
    match port.node_port.filter(|port| *port != 0) {
        Some(node_port) => format!("{}:{node_port}/{protocol}", port.port),
        None => format!("{}/{protocol}", port.port),
    }
}

fn external_address(service: &Service) -> String {
    let spec = service.spec.clone().unwrap_or_default();
    let mut addresses = spec.external_ips.unwrap_or_default();
    match spec.type_.as_deref() {
        Some("ExternalName") => return spec.external_name.unwrap_or_default(),
        Some("LoadBalancer") => {
            let status = service.status.as_ref().and_then(|s| s.load_balancer.as_ref());
            let ingress = status.iter().flat_map(|status| status.ingress.iter().flatten());
            addresses.extend(ingress.filter_map(|i| i.ip.clone().or_else(|| i.hostname.clone())));
            if addresses.is_empty() {
                return "<pending>".into();
            }
        }
        _ => {}
    }
    if addresses.is_empty() { "<none>".into() } else { addresses.join(",") }
}

#[cfg(test)]
#[path = "service_test.rs"]
mod tests;
