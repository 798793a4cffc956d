//! Name resolution that programs expect under Docker Compose. No I/O.
//!
//! Docker's embedded resolver listens at 127.0.0.11 in every sandbox, and forwards to cluster DNS
//! from the pod's address. Clients such as nginx send it names without search domains, so the server
//! has to know the pod's namespace. Neither server needs the agent.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{HostAlias, Pod, Service};
use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::{Selector, pod};
use quorate_runtime::Dns;

use super::records::{aliases, annotation};

/// Service annotation. If "true", each of the Service's pods resolves the Service's names to its
/// own IP.
const SELF_ANNOTATION: &str = "quorate.dev/dns-self";

fn resolves_bare_names(pod: &Pod) -> bool {
    pod.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(PROJECT_LABEL))
        && pod.spec.as_ref().is_some_and(|spec| spec.host_network != Some(true))
}

/// The addresses of the pods that resolve names without search domains, with their namespaces.
pub fn bare_name_clients<'a>(
    pods: impl Iterator<Item = &'a Arc<Pod>>,
) -> BTreeMap<Ipv4Addr, String> {
    let clients = pods.filter(|one| resolves_bare_names(one) && !pod::is_terminal(one));
    clients
        .filter_map(|one| Some((pod::pod_ip(one)?.parse().ok()?, one.metadata.namespace.clone()?)))
        .collect()
}

/// Returns the configuration for Docker's embedded resolver. Compose pods omit `ndots`, which would
/// stop the resolver from forwarding single-label names.
#[must_use]
pub fn sandbox_resolver(pod: &Pod, mut dns: Dns) -> Dns {
    if resolves_bare_names(pod) {
        dns.options.retain(|option| !option.starts_with("ndots:"));
    }
    dns
}

/// Adds a host alias from the names of the pod's `dns-self` Services to its own IP. Unlike a DNS
/// record, the alias exists before the pod's first process starts.
#[must_use]
pub fn with_own_names(pod: &Arc<Pod>, ip: &str, services: &[Arc<Service>]) -> Arc<Pod> {
    let own = services.iter().filter(|service| {
        let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        service.metadata.namespace == pod.metadata.namespace
            && annotation(service, SELF_ANNOTATION) == Some("true")
            && selector.filter(|selector| !selector.is_empty()).is_some_and(|selector| {
                Selector::from_map(selector).matches_labels(pod.metadata.labels.as_ref())
            })
    });
    let names = own.flat_map(|one| one.metadata.name.clone().into_iter().chain(aliases(one)));
    let is_name =
        |name: &String| name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    let hostnames: Vec<String> = names.filter(is_name).collect();
    let mut pod = Arc::clone(pod);
    if !hostnames.is_empty() {
        let spec = Arc::make_mut(&mut pod).spec.get_or_insert_default();
        let alias = HostAlias { ip: ip.to_owned(), hostnames: Some(hostnames) };
        spec.host_aliases.get_or_insert_default().push(alias);
    }
    pod
}
