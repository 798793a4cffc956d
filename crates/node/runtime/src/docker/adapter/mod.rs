//! Docker Engine API client. Adds a timeout and an actionable error message to each call, and
//! contains no policy.

mod containers;
mod images;
mod networks;
mod streams;
mod volumes;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bollard::errors::Error;
use bollard::models::{SystemInfo, SystemVersion};
use bollard::{API_DEFAULT_VERSION, BollardRequest, ClientVersion, Docker};
use hyper::Uri;
use parking_lot::Mutex;

pub use self::networks::Subnet;
use super::host::ApiVersion;
use crate::RuntimeError;

/// The API of Docker 20.10, the oldest supported release.
const OLDEST_API: ApiVersion = (1, 41);
/// The API that bollard's types describe.
const NEWEST_API: ApiVersion =
    (API_DEFAULT_VERSION.major_version, API_DEFAULT_VERSION.minor_version);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of a call that may wait for the disk: create, start, remove.
const SLOW_CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// bollard's own timeout for the response headers, longer than all of the above.
const CLIENT_TIMEOUT_SECONDS: u64 = 3600;

/// Why the engine shares no API version with this client.
#[derive(Debug, PartialEq, thiserror::Error)]
enum VersionError {
    #[error("version {version} is not supported; install Docker 20.10 or later")]
    TooOld { version: String },
    #[error("version {version} no longer supports API {major}.{minor}; upgrade Quorate")]
    TooNew { version: String, major: usize, minor: usize },
}

/// A Docker Engine client. It reconnects for each call, so it keeps working after an engine
/// restart.
#[derive(Clone)]
pub struct Adapter {
    docker: Docker,
    host: String,
    /// The negotiated API version, which is added to every request.
    api: Arc<Mutex<ApiVersion>>,
}

impl Adapter {
    /// Connects to the engine and negotiates an API version.
    ///
    /// # Errors
    /// If the engine is unreachable or its version is not supported.
    pub async fn connect(host: &str) -> Result<Self, RuntimeError> {
        // Told a later version, bollard would take the framed logs of Docker 20.10 for a terminal's.
        let oldest = ClientVersion { major_version: OLDEST_API.0, minor_version: OLDEST_API.1 };
        let docker = if host.starts_with("tcp://") || host.starts_with("http://") {
            Docker::connect_with_http(host, CLIENT_TIMEOUT_SECONDS, &oldest)
        } else {
            let path = host.strip_prefix("unix://").unwrap_or(host);
            Docker::connect_with_unix(path, CLIENT_TIMEOUT_SECONDS, &oldest)
        };
        let docker = docker.map_err(|e| explain(host, "connect", e))?;
        let api = Arc::new(Mutex::new(OLDEST_API));
        let current = Arc::clone(&api);
        let docker =
            docker.with_request_modifier(move |request| with_version(request, *current.lock()));
        let adapter = Self { docker, host: host.to_owned(), api };
        adapter.negotiate().await?;
        Ok(adapter)
    }

    async fn call<T>(
        &self,
        limit: Duration,
        what: &'static str,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, RuntimeError> {
        match tokio::time::timeout(limit, call).await {
            Ok(result) => result.map_err(|e| explain(&self.host, what, e)),
            Err(_) => Err(RuntimeError::Timeout(what)),
        }
    }

    /// The engine's version and architecture. Slow, because the engine runs its helper programs to
    /// respond.
    pub async fn version(&self) -> Result<SystemVersion, RuntimeError> {
        self.call(CALL_TIMEOUT, "version", self.docker.version()).await
    }

    /// Negotiates the API version. Must be repeated after an engine restart, which may have been an
    /// upgrade.
    pub async fn negotiate(&self) -> Result<(), RuntimeError> {
        let api = common_api(&self.version().await?).map_err(|reason| {
            RuntimeError::Unavailable(format!("cannot use Docker at {}: {reason}", self.host))
        })?;
        *self.api.lock() = api;
        Ok(())
    }

    pub fn api(&self) -> ApiVersion {
        *self.api.lock()
    }

    /// Checks that the engine responds.
    pub async fn ping(&self) -> Result<(), RuntimeError> {
        self.call(CALL_TIMEOUT, "ping", self.docker.ping()).await.map(drop)
    }

    /// The engine's configuration.
    pub async fn system(&self) -> Result<Box<SystemInfo>, RuntimeError> {
        Box::pin(self.call(CALL_TIMEOUT, "info", self.docker.info())).await.map(Box::new)
    }

    /// Whether the engine's firewall backend is nftables (since Docker 29) instead of iptables.
    pub async fn uses_nftables(&self) -> Result<bool, RuntimeError> {
        let driver = self.system().await?.firewall_backend.and_then(|backend| backend.driver);
        Ok(driver.is_some_and(|driver| driver.starts_with("nftables")))
    }
}

/// The newest API version that both sides support.
fn common_api(engine: &SystemVersion) -> Result<ApiVersion, VersionError> {
    let parse = |text: Option<&str>| -> Option<ApiVersion> {
        let (major, minor) = text?.split_once('.')?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    };
    let version = engine.version.as_deref().unwrap_or("unknown");
    let Some(newest) = parse(engine.api_version.as_deref()).filter(|api| *api >= OLDEST_API) else {
        return Err(VersionError::TooOld { version: version.to_owned() });
    };
    if parse(engine.min_api_version.as_deref()).is_some_and(|oldest| oldest > NEWEST_API) {
        let (major, minor) = NEWEST_API;
        return Err(VersionError::TooNew { version: version.to_owned(), major, minor });
    }
    Ok(newest.min(NEWEST_API))
}

/// Replaces the version in a request's path. bollard fixes its own when the client is made.
fn with_version(mut request: BollardRequest, (major, minor): ApiVersion) -> BollardRequest {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let Some((_, path)) = path.strip_prefix("/v1.").and_then(|rest| rest.split_once('/')) else {
        return request;
    };
    let path = match path {
        // These endpoints must work before a version has been negotiated.
        "version" | "_ping" => format!("/{path}"),
        _ => format!("/v{major}.{minor}/{path}"),
    };
    let mut parts = request.uri().clone().into_parts();
    parts.path_and_query = path.parse().ok();
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
    request
}

/// Turns a response with status 409 into `None`.
async fn unless_conflict<T>(
    call: impl Future<Output = Result<T, Error>>,
) -> Result<Option<T>, Error> {
    match call.await {
        Err(Error::DockerResponseServerError { status_code: 409, .. }) => Ok(None),
        other => other.map(Some),
    }
}

fn absent_is_none<T>(result: Result<T, RuntimeError>) -> Result<Option<T>, RuntimeError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(RuntimeError::NotFound(_)) => Ok(None),
        Err(e) => Err(e),
    }
}

fn explain(host: &str, what: &'static str, error: Error) -> RuntimeError {
    match error {
        Error::DockerResponseServerError { status_code: 404, message } => {
            RuntimeError::NotFound(message)
        }
        Error::DockerResponseServerError { message, .. } => RuntimeError::Failed(message),
        Error::DockerStreamError { error } => RuntimeError::Failed(error),
        Error::RequestTimeoutError => RuntimeError::Timeout(what),
        Error::SocketNotFoundError(_)
        | Error::HyperLegacyError { .. }
        | Error::HyperResponseError { .. }
        | Error::IOError { .. } => RuntimeError::Unavailable(unavailable(host, &error)),
        other => RuntimeError::Failed(format!("{what}: {other}")),
    }
}

/// Builds the error message for an unreachable engine: its address, the root cause and a remedy.
fn unavailable(host: &str, error: &Error) -> String {
    let mut reason: &(dyn std::error::Error + 'static) = match error {
        // This variant is transparent, so its I/O error is not among the sources.
        Error::IOError { err } => err,
        other => other,
    };
    while let Some(inner) = reason.source() {
        reason = inner;
    }
    let kind = reason.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    let advice = if kind == Some(std::io::ErrorKind::PermissionDenied) {
        "run the agent as root or add its user to the group \"docker\""
    } else {
        "start Docker (for instance \"systemctl start docker\"), or select another engine with \
         --docker unix:///PATH"
    };
    format!("cannot reach Docker at {host}: {reason}; {advice}")
}

#[cfg(test)]
#[path = "adapter_test.rs"]
mod tests;
