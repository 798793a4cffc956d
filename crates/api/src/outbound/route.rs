//! Endpoint resolution: the pods or hosts behind a Service or a URL.

use std::fmt;

use axum::http::Uri;
use k8s_openapi::api::core::v1::{Endpoints, Service};
use quorate_objects::kinds;
use quorate_registry::Cache;
use quorate_registry::remote::Destination;
use rand::seq::SliceRandom as _;

const HTTPS_PORT: u16 = 443;

/// One server behind a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// Reached through its node's agent.
    Pod { namespace: String, name: String, port: u16 },
    /// Reached directly, by address or DNS name.
    Host { host: String, port: u16 },
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pod { namespace, name, port } => write!(f, "pod {namespace}/{name} port {port}"),
            Self::Host { host, port } => write!(f, "{host} port {port}"),
        }
    }
}

/// A resolved destination.
pub(super) struct Route {
    /// The name that the server's certificate must be valid for.
    pub server_name: String,
    /// The `Host` header.
    pub authority: String,
    pub path: String,
    /// In random order; never empty.
    pub endpoints: Vec<Endpoint>,
}

impl Route {
    pub fn resolve(cache: &Cache, destination: &Destination) -> Result<Self, String> {
        match destination {
            Destination::Url(url) => Self::of_url(url),
            Destination::Service { namespace, name, port, path } => {
                let mut endpoints = service_endpoints(cache, namespace, name, *port)?;
                endpoints.shuffle(&mut rand::rng());
                let server_name = format!("{name}.{namespace}.svc");
                let authority = format!("{server_name}:{port}");
                let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
                Ok(Self { server_name, authority, path, endpoints })
            }
        }
    }

    fn of_url(url: &str) -> Result<Self, String> {
        let uri: Uri = url.parse().map_err(|error| format!("invalid URL: {error}"))?;
        let authority = uri.authority().filter(|_| uri.scheme_str() == Some("https"));
        let authority = authority.ok_or("the URL must begin with https:// and a host")?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let port = authority.port_u16().unwrap_or(HTTPS_PORT);
        Ok(Self {
            server_name: host.clone(),
            authority: authority.to_string(),
            path: uri.path().to_owned(),
            endpoints: vec![Endpoint::Host { host, port }],
        })
    }
}

fn service_endpoints(
    cache: &Cache,
    namespace: &str,
    name: &str,
    port: u16,
) -> Result<Vec<Endpoint>, String> {
    let service = cache.get(&kinds::SERVICE, namespace, name);
    let service = service.and_then(|object| object.typed::<Service>().ok());
    let spec = service.as_ref().and_then(|service| service.spec.as_ref());
    let spec = spec.ok_or_else(|| format!("service {name:?} not found"))?;
    if spec.type_.as_deref() == Some("ExternalName") {
        let host = spec.external_name.clone().unwrap_or_default();
        return Ok(vec![Endpoint::Host { host, port }]);
    }
    let mut ports = spec.ports.iter().flatten();
    let wanted = ports
        .find(|one| one.port == i32::from(port) && one.protocol.as_deref() != Some("UDP"))
        .ok_or_else(|| format!("no service port {port} found for service {name:?}"))?;
    let ready = ready_endpoints(cache, namespace, name, wanted.name.as_deref().unwrap_or_default());
    if ready.is_empty() {
        return Err(format!("no endpoints available for service {name:?}"));
    }
    Ok(ready)
}

/// The ready endpoints of the Service port named `port_name`.
pub(crate) fn ready_endpoints(
    cache: &Cache,
    namespace: &str,
    service: &str,
    port_name: &str,
) -> Vec<Endpoint> {
    let endpoints = cache.get(&kinds::ENDPOINTS, namespace, service);
    let endpoints = endpoints.and_then(|object| object.typed::<Endpoints>().ok());
    let mut ready = Vec::new();
    for subset in endpoints.iter().flat_map(|all| all.subsets.iter().flatten()) {
        let mut ports = subset.ports.iter().flatten();
        let port = ports.find(|port| port.name.as_deref().unwrap_or_default() == port_name);
        let Some(port) = port.and_then(|port| u16::try_from(port.port).ok()) else { continue };
        for address in subset.addresses.iter().flatten() {
            let pod = address.target_ref.as_ref().filter(|to| to.kind.as_deref() == Some("Pod"));
            ready.push(match pod.and_then(|pod| pod.name.clone()) {
                Some(name) => Endpoint::Pod { namespace: namespace.to_owned(), name, port },
                None => Endpoint::Host { host: address.ip.clone(), port },
            });
        }
    }
    ready
}
