//! Outbound interfaces: how a master calls a webhook, a CA, an extension server or an agent. The API
//! server implements them, because only it can reach pods and agents.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use quorate_host::Io;
use quorate_objects::volume_backup::task::{Outcome, Task};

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

/// A command in a pod's only container.
#[derive(Clone, Copy, Debug)]
pub struct Exec<'a> {
    pub namespace: &'a str,
    pub pod: &'a str,
    pub command: &'a [&'a str],
}

/// How a command ended.
#[derive(Debug, Default)]
pub struct Exited {
    pub code: i32,
    /// The beginning of its output.
    pub text: String,
}

/// Why an agent gave no result.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("it is not connected")]
    NotConnected,
    #[error("it is hollow, or its agent is too old")]
    TooOld,
    #[error("timed out")]
    Timeout,
    #[error("its reply is too large")]
    TooLarge,
    #[error("its reply is invalid: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("{0}")]
    Stream(String),
}

/// Access to the agents, for operations on volumes.
#[async_trait]
pub trait VolumeAgents: Send + Sync {
    /// Starts the task on the node unless its agent knows it. `None` until it has finished.
    ///
    /// # Errors
    /// If the agent does not answer within a few seconds.
    async fn poll(&self, node: &str, task: &Task) -> Result<Option<Outcome>, AgentError>;

    /// Runs a command. The caller sets the timeout.
    ///
    /// # Errors
    /// If it cannot be started, or its stream breaks.
    async fn exec(&self, command: Exec<'_>) -> Result<Exited, AgentError>;

    /// Runs two commands, each of which reads the other's standard output. `sent` gets the number of
    /// bytes that the first one has written so far.
    ///
    /// # Errors
    /// The same as [`Self::exec`].
    async fn join(
        &self,
        commands: [Exec<'_>; 2],
        sent: &(dyn Fn(u64) + Sync),
    ) -> Result<(Exited, Exited), AgentError>;
}
