// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod admin;
mod certificates;
mod config;
mod error;
mod faults;
mod images;
mod link;
mod masters;
mod node;
mod resources;
#[cfg(test)]
mod testing;
mod token;
mod transport;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_pki::{LiveTls, Tls};

use config::source::{Source, live_token};
use transport::channel::Settings;
use transport::pool;

pub use admin::ca_progress::CaProgress;
pub use config::{Config, ConfigError, GrpcServers};
pub use error::{Attempt, ClientError, Field};
pub use images::{ImagePush, LayerSender, PushEvent, PushEvents};
pub use masters::cluster_file::{
    ClusterFile, ClusterFileError, EndpointEntry, FAILOVER_PORT_OFFSET, MasterEntry, NodeEntry,
};
pub use masters::contexts::Contexts;
pub use masters::join_token::JoinToken;
pub use masters::monitor::{Health, MasterState, Monitor};
pub use node::{LogStream, PodInput, PodOutput, PodStream};
pub use quorate_proto::v1;
pub use resources::apply::{Applied, Change};
pub use resources::list_watch::{Difference, ListWatch};
pub use resources::object::{Deleted, List, Object};
pub use resources::objects::{DeleteOptions, ListOptions, PatchOptions, PatchType, WriteOptions};
pub use resources::watch::{Event, Watch, WatchOptions};
pub use tonic::Code;
pub use tonic::body::Body;

/// How long one attempt of a read may take before the next master is asked.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum response size. Lists can be larger than the largest request that masters accept.
pub(crate) const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// How a [`Client`] behaves.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Every call is over after this long, retries included.
    pub timeout: Duration,
    /// A call that can be repeated moves to the next master after this long.
    pub attempt_timeout: Duration,
    /// Certificates, for https endpoints.
    pub tls: Option<Tls>,
    /// Certificates whose files the client follows; used in place of `tls`.
    pub live_tls: Option<LiveTls>,
    /// A file with a bearer token, which the client follows. It needs https endpoints.
    pub token_file: Option<PathBuf>,
    /// Called with each warning that a master returns.
    pub on_warning: fn(&str),
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(10),
            attempt_timeout: ATTEMPT_TIMEOUT,
            tls: None,
            live_tls: None,
            token_file: None,
            on_warning: |_| {},
        }
    }
}

impl ClientOptions {
    fn settings(&self, endpoints: &[String]) -> Result<Settings, ClientError> {
        let Some(path) = &self.token_file else { return Ok(Settings::default()) };
        if !endpoints.iter().all(|url| url.starts_with("https:")) {
            return Err(ClientError::bad_request("a bearer token is sent to https:// URLs only"));
        }
        let token = live_token(Source::file(path), None);
        let token = token.map_err(|error| ClientError::bad_request(error.to_string()))?;
        Ok(Settings { token: Some(token), ..Settings::default() })
    }
}

/// A client of all masters of one cluster. Cheap to clone; clones share connections.
///
/// Every call can fail because no master completes it ([`ClientError::retryable`]), because its outcome
/// is unknown, or because a master refuses the caller. The methods list only their further errors.
#[derive(Clone)]
pub struct Client {
    pub(crate) pool: Arc<pool::Pool>,
    pub(crate) options: ClientOptions,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("endpoints", &self.endpoints()).finish_non_exhaustive()
    }
}

impl Client {
    /// A client of the masters at these URLs. Connects when first used; needs a tokio runtime.
    ///
    /// # Errors
    /// When there is no URL, or one is malformed.
    pub fn new(endpoints: Vec<String>, options: ClientOptions) -> Result<Self, ClientError> {
        Self::build(&endpoints, None, Arc::new(options.settings(&endpoints)?), options)
    }

    /// A client of other URLs, as the same user.
    pub(crate) fn with_endpoints(
        &self,
        endpoints: &[String],
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        Self::build(endpoints, None, Arc::clone(&self.pool.settings), options)
    }

    fn build(
        endpoints: &[String],
        fallback: Option<String>,
        settings: Arc<Settings>,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        let live = options.live_tls.clone().or_else(|| options.tls.clone().map(LiveTls::from));
        let mut pool = match live {
            Some(live) => pool::Pool::with_certificates(endpoints, live, settings)?,
            None => pool::Pool::with_settings(endpoints, None, settings)?,
        };
        pool.fallback = fallback;
        Ok(Self { pool: Arc::new(pool), options })
    }

    /// A client of the cluster that a `cluster.json` describes, with the certificates or the token
    /// beside it. It follows their files, unless `options` names its own.
    ///
    /// # Errors
    /// When the file lists no master, or the certificates cannot be read.
    pub fn from_cluster_file(
        file: &ClusterFile,
        mut options: ClientOptions,
    ) -> Result<Self, ClientError> {
        if options.tls.is_none() && options.live_tls.is_none() {
            options.live_tls =
                file.live_tls().map_err(|e| ClientError::bad_request(e.to_string()))?;
        }
        options.token_file = options.token_file.or_else(|| file.token_file());
        let fallback = file.fallback().filter(|_| !file.masters.is_empty());
        let over_ipv6 = file.masters.iter().filter(|master| master.url.contains("://["));
        let ipv6_urls = over_ipv6.map(|master| (master.name.clone(), master.url.clone())).collect();
        let settings = Arc::new(Settings { ipv6_urls, ..options.settings(&file.urls())? });
        Self::build(&file.urls(), fallback, settings, options)
    }

    /// A client of the cluster and the user that a kubeconfig or a service account describes.
    /// Connects when first used; needs a tokio runtime.
    ///
    /// # Errors
    /// When `options` names certificates too, or a server's host is not a valid TLS name.
    pub fn from_config(config: &Config, mut options: ClientOptions) -> Result<Self, ClientError> {
        if options.tls.is_some() || options.live_tls.is_some() || options.token_file.is_some() {
            let text = "the configuration has its own credentials; leave `tls` and `live_tls` of \
                        ClientOptions unset, and `token_file` too";
            return Err(ClientError::bad_request(text));
        }
        options.live_tls.clone_from(&config.tls);
        Self::build(&config.servers, config.fallback.clone(), Arc::clone(&config.settings), options)
    }

    /// The `Authorization` header of its requests, if it has a token.
    #[must_use]
    pub fn authorization(&self) -> Option<http::HeaderValue> {
        self.pool.settings.token.as_ref().map(token::Token::current)
    }

    /// The masters' URLs, as given.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.pool.iter().map(|master| master.url.clone()).collect()
    }
}
