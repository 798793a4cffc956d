//! Request middleware that every request passes: authentication, path-level authorization,
//! concurrency limits, metrics, tracing and audit logging. It also rewrites tonic's "message too
//! large" error to this API's own.

mod audit;
mod body_timeout;
mod metrics;
mod origin_check;
mod validity;
mod write_timeout;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Request, Response, StatusCode};
use axum::response::IntoResponse as _;
use quorate_dashboard as ui;
use quorate_etcd_api as etcd;
use quorate_registry::Registry;
use quorate_serve::auth::{Attributes, Auth, Caller, MASTERS, Peer, Rejection, Target, Validity};
use quorate_serve::concurrency::{Classifier, Metrics, Overloaded, Permit, Schema};
use quorate_serve::connections::{Connection, is_etcd_kv};
use quorate_serve::error::{status, unavailable};
use quorate_serve::kubernetes_status::StatusError;
use quorate_serve::limits::MAX_REQUEST_BYTES;
use quorate_serve::response_body::attach_guard;
use tonic::{Code, Status};
use tower::{BoxError, Layer, Service};
use tracing::Instrument as _;

use crate::{findings, offload, rest};
pub(crate) use audit::AuditEntry;
pub use audit::{AuditFileOptions, AuditLog};
use body_timeout::DeadlineBody;
use metrics::Observation;
pub(crate) use metrics::RequestMetrics;

/// Long-running gRPC methods, which stay open as long as the client wants.
const STREAMS: &[&str] = &[
    "/quorate.v1.Objects/Watch",
    "/quorate.v1.Nodes/Session",
    "/quorate.v1.Nodes/Stream",
    "/quorate.v1.Nodes/Logs",
    "/quorate.v1.Nodes/ArchivedLogs",
    "/quorate.v1.Nodes/Exec",
    "/quorate.v1.Nodes/Attach",
    "/quorate.v1.Nodes/PortForward",
    "/quorate.v1.Nodes/LogsLink",
    "/quorate.v1.Nodes/ExecLink",
    "/quorate.v1.Nodes/AttachLink",
    "/quorate.v1.Nodes/PortForwardLink",
    "/quorate.v1.Images/Push",
    "/quorate.v1.Images/Fetch",
    "/quorate.v1.Cluster/Snapshot",
    "/quorate.v1.Credentials/WatchTrust",
    "/quorate.v1.Restore/Restore",
    "/quorate.v1.Restore/RestoreSelected",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

/// A master that has not synced this long after startup probably has no quorum.
const SYNC_GRACE: Duration = Duration::from_secs(10);

/// Paths served before the RBAC cache has synced: the master's own status, and the node sessions
/// that carry heartbeats. Until then the cache may still hold deleted accounts and bindings.
const SERVED_BEFORE_SYNC: &[&str] = &[
    "/metrics",
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.Cluster/Probe",
    "/quorate.v1.Cluster/Members",
    "/quorate.v1.Nodes/Session",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
];

/// Whether the path is a gRPC method, `/package.Service/Method`. No other served path has a dot in
/// its first segment, except at the start (`/.well-known`).
fn is_method(path: &str) -> bool {
    path.split('/').nth(1).is_some_and(|service| service.contains('.') && !service.starts_with('.'))
}

fn is_stream(path: &str) -> bool {
    STREAMS.contains(&path) || etcd::STREAMS.contains(&path)
}

/// How the middleware treats a request.
struct RequestClass {
    /// Requires a gRPC path as well as the content type, so the header alone cannot bypass
    /// authorization of other paths.
    grpc: bool,
    /// Whether the request is long-running: it stays open as long as the client wants.
    stream: bool,
    /// Whether the path is served without authentication.
    public: bool,
    /// An etcd KV call, which is so cheap that preparing what only other handlers use would show.
    kv: bool,
}

impl RequestClass {
    fn of<B>(request: &Request<B>) -> Self {
        let path = request.uri().path();
        let kind = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
        let grpc =
            is_method(path) && kind.is_some_and(|kind| kind.starts_with(b"application/grpc"));
        let kv = grpc && is_etcd_kv(path);
        let stream = if grpc {
            !kv && is_stream(path)
        } else {
            rest::is_stream(request.method(), request.uri())
        };
        Self { grpc, stream, public: !grpc && rest::is_public(path), kv }
    }

    /// Whether the concurrency limits apply to an authenticated request. Health checks and the
    /// dashboard's files bypass them.
    fn is_limited(&self, path: &str) -> bool {
        !self.public || path.trim_end_matches('/') == "/version"
    }

    /// Adds a read timeout to the body of a unary gRPC call, because the handler and its deadline
    /// start only once the whole message has arrived.
    fn body<B>(&self, body: B) -> Body
    where
        B: http_body::Body<Data = bytes::Bytes> + Send + Unpin + 'static,
        B::Error: Into<BoxError>,
    {
        if self.grpc && !self.stream { Body::new(DeadlineBody::new(body)) } else { Body::new(body) }
    }

    /// The attributes that FlowSchemas are matched against. A gRPC call is matched by path, because
    /// its message has not been read yet.
    fn target<B>(&self, request: &Request<B>) -> Attributes {
        let (method, uri) = (request.method(), request.uri());
        match (!self.grpc).then(|| rest::resource_request(method, uri)).flatten() {
            Some(resource) => resource.attributes_in(uri),
            None => Attributes::path(&method.as_str().to_ascii_lowercase(), uri.path()),
        }
    }

    fn unknown_caller(&self, text: &str) -> Response<Body> {
        if self.grpc {
            return status(Code::Unauthenticated, "Unauthorized", text).into_http();
        }
        StatusError::new(StatusCode::UNAUTHORIZED, "Unauthorized", text).into_response()
    }

    fn retry(&self, text: &str) -> Response<Body> {
        if self.grpc {
            return unavailable(text).into_http();
        }
        StatusError::unavailable(text).into_response()
    }

    /// The response for a request that cannot be authorized yet because the RBAC cache has not
    /// synced.
    fn not_ready(&self, auth: &Auth) -> Response<Body> {
        if self.grpc || auth.age() < SYNC_GRACE {
            return self.retry("RBAC cache not synced yet; retry");
        }
        // Omit Retry-After, so that kubectl reports the error instead of retrying ten times.
        let text = "this master has not reached a quorum since it started; see `quorate status`";
        StatusError::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", text)
            .into_response()
    }

    fn forbidden(&self, text: &str) -> Response<Body> {
        if self.grpc {
            return status(Code::PermissionDenied, "Forbidden", text).into_http();
        }
        StatusError::forbidden(text).into_response()
    }

    fn overloaded(&self, path: &str) -> Response<Body> {
        let text = "too many requests are in flight; try again in a moment";
        match (self.grpc, etcd::is_etcd(path)) {
            (true, true) => etcd::too_many_requests().into_http(),
            (true, false) => status(Code::ResourceExhausted, "Overloaded", text).into_http(),
            (false, _) => StatusError::too_many(text).into_response(),
        }
    }

    fn failed(&self, response: &Response<Body>) -> bool {
        if self.grpc {
            let status = Status::from_header_map(response.headers());
            return status.is_some_and(|status| status.code() != Code::Ok);
        }
        response.status().is_client_error() || response.status().is_server_error()
    }
}

#[derive(Clone)]
pub(crate) struct RequestFilterLayer(Arc<Shared>);

struct Shared {
    metrics: Arc<Metrics>,
    by_route: Arc<RequestMetrics>,
    auth: Arc<Auth>,
    classifier: Classifier,
    audit: Option<AuditLog>,
}

impl RequestFilterLayer {
    pub(crate) fn new(
        metrics: Arc<Metrics>,
        auth: Arc<Auth>,
        registry: Registry,
        audit: Option<AuditLog>,
    ) -> Self {
        let (by_route, classifier) = (Arc::default(), Classifier::new(registry));
        Self(Arc::new(Shared { metrics, by_route, auth, classifier, audit }))
    }

    /// Response codes and latency, by route and method.
    pub(crate) fn request_metrics(&self) -> Arc<RequestMetrics> {
        Arc::clone(&self.0.by_route)
    }
}

impl Shared {
    /// Acquires the request's permit and returns the matched FlowSchema for the response headers.
    fn admit<B>(
        &self,
        class: &RequestClass,
        request: &Request<B>,
        caller: &Caller,
    ) -> (Result<Permit, Overloaded>, Option<Arc<Schema>>) {
        // gRPC calls from `system:masters` are exempt anyway. Skip classification, which is
        // significant overhead for cheap etcd calls.
        let is_exempt = class.grpc && caller.user.is_in(MASTERS);
        let target = (!is_exempt).then(|| class.target(request));
        let matched =
            target.and_then(|it| Some((self.classifier.classify(&caller.user, &it)?, it)));
        let permit = Permit::take(&self.metrics, class.stream, caller, matched.as_ref());
        (permit, matched.map(|(schema, _)| schema))
    }
}

impl<S> Layer<S> for RequestFilterLayer {
    type Service = RequestFilter<S>;

    fn layer(&self, inner: S) -> Self::Service {
        RequestFilter { inner, shared: Arc::clone(&self.0) }
    }
}

#[derive(Clone)]
pub(crate) struct RequestFilter<S> {
    inner: S,
    shared: Arc<Shared>,
}

impl<S, B> Service<Request<B>> for RequestFilter<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    B: http_body::Body<Data = bytes::Bytes> + Send + Unpin + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let class = RequestClass::of(&request);
        let metrics = Arc::clone(&self.shared.metrics);
        metrics.requests.inc();
        let observation = Observation::start(&self.shared.by_route, &class, &request);
        let mut entry = AuditEntry::new(&request, &class, self.shared.audit.as_ref());
        let valid = match authenticate(&self.shared.auth, &class, &request, &mut entry.caller) {
            Ok(valid) => valid.and_then(|valid| validity::Limit::of(&request, valid)),
            Err(mut refused) => {
                metrics.failed.inc();
                entry.refused(&mut refused, &class);
                return Box::pin(async move { Ok(observation.finish(*refused)) });
            }
        };
        let counted = entry.caller.as_ref().filter(|_| class.is_limited(request.uri().path()));
        let (permit, schema) = counted.map(|it| self.shared.admit(&class, &request, it)).unzip();
        let (mut permit, schema) = (permit.transpose(), schema.flatten());
        let connection = request.extensions_mut().remove::<Arc<Connection>>();
        if let Some(connection) = connection.as_ref().filter(|_| matches!(permit, Ok(Some(_)))) {
            connection.establish();
        }
        if let Some(caller) = &entry.caller {
            identify(&mut request, &class, caller);
        }
        let request = request.map(|body| validity::request(class.body(body), valid.as_deref()));
        // Use the service that `poll_ready` was called on, and leave the clone in its place.
        let spare = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, spare);
        let start = Instant::now();
        Box::pin(async move {
            if let Ok(Some(waiting)) = &mut permit
                && waiting.ready().await.is_err()
            {
                permit = Err(Overloaded);
            }
            let name_schema = |mut response: Response<Body>| {
                schema.iter().for_each(|schema| schema.write_headers(response.headers_mut()));
                response
            };
            let Ok(permit) = permit else {
                metrics.shed.inc();
                let refused = name_schema(class.overloaded(&entry.path));
                entry.discard();
                return Ok(observation.finish(refused));
            };
            let charged = entry.caller.as_ref().filter(|_| !class.kv);
            let user = charged.map_or(0, |caller| metrics.bucket_of(caller));
            let response = offload::on_behalf_of(user, inner.call(request));
            let span = tracing::debug_span!("request", method = %entry.method, path = %entry.path);
            let response = Target::scope(entry.target(), response).instrument(span).await?;
            let failed = class.failed(&response);
            if failed {
                metrics.failed.inc();
            }
            let code = response.status().as_u16();
            let (method, path) = (&entry.method, &entry.path);
            tracing::debug!(%method, path, code, failed, elapsed = ?start.elapsed(), "request");
            let response = if failed { reword(response, path) } else { response };
            let response = entry.answered(name_schema(observation.finish(response)), &class);
            // A stream is open until its body is dropped, not until its headers are sent.
            let response = if class.stream && !failed {
                attach_guard(response, permit.map(Permit::without_seat))
            } else if write_timeout::is_large(&response) {
                write_timeout::with_timeout(response, connection, permit)
            } else {
                response
            };
            Ok(validity::response(response, valid, class.grpc))
        })
    }
}

/// Adds the caller's identity to the request extensions for the handlers.
fn identify<B>(request: &mut Request<B>, class: &RequestClass, caller: &Caller) {
    request.extensions_mut().insert(Arc::clone(&caller.user));
    if class.kv {
        return;
    }
    let peer = request.extensions().get::<Arc<Peer>>();
    if let Some((presented, _)) = peer.and_then(|peer| peer.certificate.as_ref())
        && caller.acting_as().is_none()
    {
        let presented = Arc::clone(presented);
        request.extensions_mut().insert(presented);
    }
}

/// Authenticates the request and authorizes gRPC methods and non-resource paths; the handlers
/// authorize resources. Sets `caller` once it is known, even if the request is then denied. It
/// stays `None` for an anonymous request to a public path.
fn authenticate<B>(
    auth: &Auth,
    class: &RequestClass,
    request: &Request<B>,
    caller: &mut Option<Caller>,
) -> Result<Option<Validity>, Box<Response<Body>>> {
    let peer = request.extensions().get::<Arc<Peer>>();
    if !class.public && peer.is_some_and(|peer| peer.plain) {
        origin_check::check(request).map_err(|text| Box::new(class.forbidden(&text)))?;
    }
    if let Some(refusal) = peer.and_then(|peer| peer.refusal()) {
        let refused = || Box::new(class.unknown_caller(&refusal.to_string()));
        return if class.public { Ok(None) } else { Err(refused()) };
    }
    let refuse = |refusal: Response<Body>| {
        Box::new(if auth.has_caught_up() { refusal } else { class.not_ready(auth) })
    };
    let refused = |text: String| refuse(class.forbidden(&text));
    let known = peer.map(|peer| auth.authenticate(peer, request.headers()));
    let (user, valid) = match known.unwrap_or(Err(Rejection::Unknown)) {
        Ok(known) => known,
        Err(_) if class.public => return Ok(None),
        Err(why @ Rejection::FetchingKeys) => return Err(refuse(class.retry(&why.to_string()))),
        Err(why) => return Err(refuse(class.unknown_caller(&why.to_string()))),
    };
    // Some routes are authorized as the gRPC methods that they correspond to.
    let path = request.uri().path();
    let method = ui::grpc_method(path).or_else(|| findings::grpc_method(path));
    let path = method.unwrap_or(path);
    let needs_roles = !class.public && !user.is_in(MASTERS) && !SERVED_BEFORE_SYNC.contains(&path);
    if needs_roles && !auth.has_caught_up() {
        return Err(Box::new(class.not_ready(auth)));
    }
    *caller = Some(Caller::of(Arc::clone(&user)));
    let caller = caller.insert(auth.impersonate(user, request.headers()).map_err(refused)?);
    // Check regardless of the content type, because the path decides which service handles the
    // request.
    auth.require_call(&caller.user, path).map_err(refused)?;
    if let Some(wanted) = ui::permission(request.uri().path()) {
        auth.require(&caller.user, &wanted).map_err(refused)?;
    }
    if !class.grpc && !class.public && method.is_none() && !path.starts_with("/api") {
        let verb = request.method().as_str().to_ascii_lowercase();
        auth.require(&caller.user, &Attributes::path(&verb, path)).map_err(refused)?;
    }
    Ok(valid)
}

/// Rewrites tonic's OUT_OF_RANGE for an oversized message, because in this API that code means a
/// compacted revision.
fn reword(response: Response<Body>, path: &str) -> Response<Body> {
    let too_large = Status::from_header_map(response.headers()).is_some_and(|status| {
        status.code() == Code::OutOfRange && status.message().contains("message length too large")
    });
    if !too_large {
        return response;
    }
    if etcd::is_etcd(path) {
        return etcd::too_large().into_http();
    }
    let text = format!("the request is too large: the limit is {MAX_REQUEST_BYTES} bytes");
    status(Code::ResourceExhausted, "RequestEntityTooLarge", text).into_http()
}

#[cfg(test)]
#[path = "middleware_test.rs"]
mod tests;
