//! Outbound HTTPS interface: how a master calls a webhook or a CA, by URL or by Service. The API
//! server implements it, because only it can reach pods.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use quorate_host::Io;

/// Namespace and name of the Secret with the client certificate for extension servers.
pub const FRONT_PROXY_SECRET: (&str, &str) = ("kube-system", "front-proxy-client");

/// The address of an HTTPS server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// An `https://` URL.
    Url(String),
    /// A ready endpoint of a Service. Its certificate must name `NAME.NAMESPACE.svc`.
    Service {
        namespace: String,
        name: String,
        /// A port of the Service, not of its pods.
        port: u16,
        /// The request path; empty means `/`.
        path: String,
    },
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Url(url) => write!(f, "URL {url}"),
            Self::Service { namespace, name, port, path } => {
                write!(f, "Service {namespace}/{name}:{port}{path}")
            }
        }
    }
}

/// An HTTPS server, and how to verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub destination: Destination,
    /// Trusted certificates in PEM format. If empty, the host's trust store is used.
    pub ca_bundle: Vec<u8>,
    /// Accept any certificate.
    pub insecure_skip_verify: bool,
}

/// An HTTPS client.
#[async_trait]
pub trait Remote: Send + Sync {
    /// Posts a JSON body, and returns the body of a 2xx response.
    ///
    /// # Errors
    /// If no 2xx response arrives within `timeout`.
    async fn post_json(
        &self,
        target: &Target,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, String>;

    /// Opens a TLS connection, for requests of another form.
    ///
    /// # Errors
    /// If the server cannot be reached or verified.
    async fn connect_tls(&self, target: &Target) -> Result<Box<dyn Io>, String>;
}

/// The `Available` condition of an APIService.
#[derive(Clone, Debug)]
pub struct Availability {
    pub available: bool,
    pub reason: &'static str,
    pub message: String,
}

/// Access to the extension servers of APIServices.
#[async_trait]
pub trait Aggregator: Send + Sync {
    /// The result of this master's last probe; `None` until it has probed the current spec.
    fn availability(&self, service: &APIService) -> Option<Availability>;

    /// Reads `/apis/GROUP/VERSION/PATH` in the group's preferred available version. Empty query
    /// parameters are left out.
    ///
    /// # Errors
    /// If the request does not get a successful response.
    async fn get(
        &self,
        group: &str,
        path: &[&str],
        query: &[(&str, String)],
    ) -> Result<serde_json::Value, String>;
}
