//! API aggregation: serves the group version of an APIService by proxying to its extension server.
//!
//! Every master probes the extension servers in the background (`probe.rs`), so discovery never
//! waits for one. Requests are authorized here first, and then sent with the caller's identity in
//! headers (`headers.rs`), which the server trusts because of the front-proxy client certificate.

mod headers;
mod probe;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{HOST, UPGRADE};
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use axum::response::Response;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, APIServiceSpec};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quorate_net_util::http1;
use quorate_objects::kinds;
use quorate_registry::remote::{Aggregator, Availability, Destination, FRONT_PROXY_SECRET, Target};
use quorate_serve::auth::{MASTERS, User};
use quorate_serve::kubernetes_status::{Result, StatusError};
use quorate_serve::response_body;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_util::task::AbortOnDropHandle;

use super::request::{body, path};
use super::{Rest, discovery, within};

/// Maximum concurrent proxied requests, including watches. Each has its own connection.
const MAX_REQUESTS: usize = 512;
/// Timeout for a complete non-streaming response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a probe or a metrics query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of the response to a probe or a metrics query.
const MAX_QUERY_BYTES: usize = 8 << 20;
/// The user that probes and metrics queries are sent as.
const AGGREGATOR_USER: &str = "system:kube-aggregator";
/// Characters that are percent-encoded in a path segment.
const SEGMENT: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'*').remove(b':');

/// This master's view of the extension servers.
pub(crate) struct Backends {
    /// The latest probe of each APIService, by name.
    probes: Mutex<BTreeMap<String, probe::Probe>>,
    permits: Arc<Semaphore>,
}

impl Default for Backends {
    fn default() -> Self {
        Self { probes: Mutex::default(), permits: Arc::new(Semaphore::new(MAX_REQUESTS)) }
    }
}

/// The extension server of one group version.
pub(super) struct Backend {
    /// Name of the APIService.
    name: String,
    group: String,
    version: String,
    /// Value of the `Host` header.
    host: String,
    target: Target,
}

impl Backend {
    /// `None` if the group version is not proxied: it has no Service, or Quorate serves it itself.
    fn of(spec: &APIServiceSpec) -> Option<Self> {
        let (group, version) = (spec.group.clone()?, spec.version.clone()?);
        let service = spec.service.clone()?;
        if discovery::is_local(&group, &version) {
            return None;
        }
        let (namespace, name) = (service.namespace?, service.name?);
        let port = u16::try_from(service.port?).ok()?;
        let host = format!("{name}.{namespace}.svc:{port}");
        let target = Target {
            destination: Destination::Service { namespace, name, port, path: String::new() },
            ca_bundle: spec.ca_bundle.clone().map(|bundle| bundle.0).unwrap_or_default(),
            insecure_skip_verify: spec.insecure_skip_tls_verify == Some(true),
        };
        Some(Self { name: format!("{version}.{group}"), group, version, host, target })
    }

    fn unavailable(&self, reason: &str) -> StatusError {
        let text = format!("APIService {} at {} is unavailable: {reason}", self.name, self.host);
        StatusError::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", text)
    }
}

impl Rest {
    /// Starts probing the extension servers and makes them available to controllers. Probing stops
    /// when the handle is dropped.
    pub fn start_aggregation(self: &Arc<Self>) -> AbortOnDropHandle<()> {
        let weak: Weak<Self> = Arc::downgrade(self);
        self.registry.set_aggregator(weak);
        let rest = Arc::clone(self);
        // Task "APIService probes": ends with the server.
        AbortOnDropHandle::new(tokio::spawn(async move { rest.probe_forever().await }))
    }

    /// The extension server that serves a request's path, if any.
    pub(super) fn backend_for(&self, target: &path::Target) -> Option<Backend> {
        match target {
            path::Target::Resource(request) => self.backend(&request.group, &request.version),
            path::Target::Resources(group, version) => self.backend(group, version),
            _ => None,
        }
    }

    fn backend(&self, group: &str, version: &str) -> Option<Backend> {
        if group.is_empty() {
            return None;
        }
        let name = format!("{version}.{group}");
        let object = self.registry.cache().get(&kinds::API_SERVICE, "", &name)?;
        let service = object.typed::<APIService>().ok()?;
        // A version that contains a dot could match the APIService name of another group.
        Backend::of(service.spec.as_ref()?).filter(|backend| backend.group == group)
    }

    /// Proxies a request that has been authorized.
    pub(super) async fn aggregate(
        &self,
        backend: Backend,
        parts: Parts,
        body: Body,
    ) -> Result<Response> {
        check_path(parts.uri.path()).map_err(StatusError::bad_request)?;
        if parts.headers.contains_key(UPGRADE) {
            let text = "connection upgrades are not supported for aggregated APIs";
            return Err(StatusError::bad_request(text));
        }
        if !parts.method.is_safe() && quorate_serve::idempotency::is_retry(&parts.headers) {
            let text =
                "a write to an aggregated API is not repeated; it may or may not take effect";
            return Err(StatusError::new(StatusCode::GATEWAY_TIMEOUT, "Timeout", text));
        }
        let permit = Arc::clone(&self.backends.permits).try_acquire_owned();
        let permit =
            permit.map_err(|_| StatusError::too_many("too many requests to aggregated APIs"))?;
        Box::pin(self.probe_if_new(&backend.name)).await;
        if let Some(failure) = self.backends.failure(&backend.name) {
            return Err(backend.unavailable(&failure));
        }
        Box::pin(self.wait_for_condition(&backend.name)).await;
        let user = parts.extensions.get::<Arc<User>>().cloned().unwrap_or_default();
        let headers =
            headers::for_backend(&parts.headers, &user).map_err(StatusError::bad_request)?;
        let limit = if path::is_stream(&parts.method, &parts.uri) {
            Duration::MAX
        } else {
            RESPONSE_TIMEOUT
        };
        let uri = parts.uri.path_and_query().map_or("/", PathAndQuery::as_str).to_owned();
        let method = parts.method;
        let exchange = async {
            let body = Body::from(body::read(body).await?);
            let mut request = Request::builder()
                .method(method)
                .uri(uri)
                .body(body)
                .map_err(StatusError::internal)?;
            *request.headers_mut() = headers;
            self.send(&backend, request, limit).await.map_err(|error| backend.unavailable(&error))
        };
        let response = within("the extension server may still carry it out", exchange).await?;
        // Reject redirects: the client would send its credentials to a URL that the extension
        // server chose.
        if response.status().is_redirection() && response.status() != StatusCode::NOT_MODIFIED {
            let text = format!(
                "APIService {} answered with a redirect ({}), which is not permitted",
                backend.name,
                response.status()
            );
            return Err(StatusError::new(StatusCode::BAD_GATEWAY, "InternalError", text));
        }
        Ok(response_body::attach_guard(response, permit))
    }

    /// Sends a request on a new connection, which closes with the response body or after `limit`.
    async fn send(
        &self,
        backend: &Backend,
        mut request: Request<Body>,
        limit: Duration,
    ) -> std::result::Result<Response, String> {
        let host = HeaderValue::from_str(&backend.host).map_err(text)?;
        request.headers_mut().insert(HOST, host);
        let identity = self.front_proxy_identity()?;
        let stream = self.outbound.connect(&backend.target, Some(identity)).await?;
        let cancel = self.cancel.clone();
        let stop = async move {
            cancel.run_until_cancelled(tokio::time::sleep(limit)).await;
        };
        let (mut sender, guard) =
            Box::pin(http1::connect_until(stream, stop)).await.map_err(text)?;
        let (head, body) = sender.send_request(request).await.map_err(text)?.into_parts();
        let mut response = Response::new(Body::new(body));
        *response.status_mut() = head.status;
        *response.headers_mut() = headers::for_client(&head.headers);
        Ok(response_body::attach_guard(response, guard))
    }

    /// GETs a JSON document with the control plane's identity. `suffix` is the path after
    /// `/apis/GROUP/VERSION`.
    async fn query(&self, backend: &Backend, suffix: &str) -> std::result::Result<Value, String> {
        let (name, groups) = (AGGREGATOR_USER.to_owned(), vec![MASTERS.to_owned()]);
        let user = User { name, groups, ..User::default() };
        let uri = format!("/apis/{}/{}{suffix}", backend.group, backend.version);
        let mut request =
            Request::builder().method(Method::GET).uri(uri).body(Body::empty()).map_err(text)?;
        *request.headers_mut() = headers::for_backend(&HeaderMap::new(), &user)?;
        let exchange = async {
            let response = self.send(backend, request, QUERY_TIMEOUT).await?;
            let status = response.status();
            let bytes = axum::body::to_bytes(response.into_body(), MAX_QUERY_BYTES).await;
            let value = serde_json::from_slice::<Value>(&bytes.map_err(text)?);
            if status.is_success() {
                return value.map_err(|error| format!("the response is not JSON: {error}"));
            }
            let value = value.unwrap_or_default();
            Err::<Value, String>(format!(
                "status {status} {:.500}",
                value["message"].as_str().unwrap_or_default()
            ))
        };
        let result = tokio::time::timeout(QUERY_TIMEOUT, exchange).await;
        result.unwrap_or_else(|_| Err(format!("no response within {QUERY_TIMEOUT:?}")))
    }

    fn front_proxy_identity(&self) -> std::result::Result<Arc<CertifiedKey>, String> {
        let (namespace, name) = FRONT_PROXY_SECRET;
        let load = || -> Option<CertifiedKey> {
            let object = self.registry.cache().get(&kinds::SECRET, namespace, name)?;
            let secret = object.typed::<Secret>().ok()?;
            let data = secret.data.as_ref()?;
            let certificate = CertificateDer::from_pem_slice(&data.get("tls.crt")?.0).ok()?;
            let key = PrivateKeyDer::from_pem_slice(&data.get("tls.key")?.0).ok()?;
            Some(CertifiedKey::new(vec![certificate], any_supported_type(&key).ok()?))
        };
        load().map(Arc::new).ok_or_else(|| {
            format!(
                "Secret {namespace}/{name} is missing or invalid; delete it to have it recreated"
            )
        })
    }
}

#[tonic::async_trait]
impl Aggregator for Rest {
    fn availability(&self, service: &APIService) -> Option<Availability> {
        self.backends.availability(service)
    }

    async fn get(
        &self,
        group: &str,
        path: &[&str],
        query: &[(&str, String)],
    ) -> std::result::Result<Value, String> {
        let available = self.backends.discovered();
        let preferred = available.iter().find(|one| one.group == group);
        let backend = preferred.and_then(|one| self.backend(group, &one.version));
        let backend = backend.ok_or_else(|| format!("no APIService for {group} is available"))?;
        Rest::query(self, &backend, &suffix(path, query)?).await
    }
}

fn suffix(path: &[&str], query: &[(&str, String)]) -> std::result::Result<String, String> {
    let mut suffix = String::new();
    for segment in path {
        suffix.push('/');
        suffix.extend(utf8_percent_encode(segment, SEGMENT));
    }
    check_path(&suffix)?;
    let mut pairs = form_urlencoded::Serializer::new(String::new());
    for (name, value) in query.iter().filter(|(_, value)| !value.is_empty()) {
        pairs.append_pair(name, value);
    }
    let pairs = pairs.finish();
    Ok(if pairs.is_empty() { suffix } else { format!("{suffix}?{pairs}") })
}

/// Rejects paths that the extension server could resolve to a resource other than the authorized
/// one.
fn check_path(path: &str) -> std::result::Result<(), String> {
    for segment in path.strip_suffix('/').unwrap_or(path).split('/').skip(1) {
        let decoded = percent_decode_str(segment).decode_utf8_lossy();
        if matches!(&*decoded, "" | "." | "..") || decoded.contains('/') {
            return Err(format!("invalid path segment {segment:?}"));
        }
    }
    Ok(())
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

#[cfg(test)]
#[path = "aggregation_test.rs"]
mod tests;
