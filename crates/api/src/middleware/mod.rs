//! Request middleware that every request passes: authentication, path-level authorization,
//! concurrency limits, metrics, tracing and audit logging. It also rewrites tonic's "message too
//! large" error to this API's own.

mod audit;
mod body_timeout;
mod metrics;
mod origin_check;
mod write_timeout;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Request, Response, StatusCode};
use axum::response::IntoResponse as _;
use tonic::{Code, Status};
use tower::{BoxError, Layer, Service};

use crate::auth::{Attributes, Auth, Caller, MASTERS, Peer};
use crate::concurrency::{Metrics, Permit};
use crate::connections::Connection;
use crate::error::{status, unavailable};
use crate::etcd;
use crate::limits::MAX_REQUEST_BYTES;
use crate::response_body::attach_guard;
use crate::{rest, ui};
use audit::AuditEntry;
use body_timeout::DeadlineBody;
use metrics::Observation;
pub(crate) use metrics::RequestMetrics;

/// Calls that stay open as long as the client likes.
const STREAMS: &[&str] = &[
    "/quorate.v1.Objects/Watch",
    "/quorate.v1.Nodes/Session",
    "/quorate.v1.Nodes/Stream",
    "/quorate.v1.Nodes/Logs",
    "/quorate.v1.Nodes/Exec",
    "/quorate.v1.Nodes/Attach",
    "/quorate.v1.Nodes/PortForward",
    "/quorate.v1.Cluster/Snapshot",
    "/quorate.v1.Credentials/WatchTrust",
    "/quorate.v1.Restore/Restore",
    "/quorate.v1.Restore/RestoreSelected",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

/// A master that has not caught up this long after its start probably has no quorum.
const SYNC_GRACE: Duration = Duration::from_secs(10);

/// What a master serves before it knows the current roles: its own condition, and the sessions that
/// carry heartbeats. Its cache may still hold accounts and bindings that have been deleted.
const SERVED_BEFORE_SYNC: &[&str] = &[
    "/metrics",
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.Cluster/Probe",
    "/quorate.v1.Cluster/Members",
    "/quorate.v1.Nodes/Session",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
];

/// Is it a method of gRPC, `/package.Service/Method`? Of other paths that are served none has a dot
/// in its first part.
fn is_method(path: &str) -> bool {
    path.split('/').nth(1).is_some_and(|service| service.contains('.'))
}

fn is_stream(path: &str) -> bool {
    STREAMS.contains(&path) || etcd::STREAMS.contains(&path)
}

/// How the middleware treats a request.
struct RequestClass {
    /// By its path as well: what its header says opens no other.
    grpc: bool,
    /// Does it stay open as long as the client likes?
    stream: bool,
    /// May it be answered to anybody?
    public: bool,
}

impl RequestClass {
    fn of<B>(request: &Request<B>) -> Self {
        let path = request.uri().path();
        let kind = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
        let grpc =
            is_method(path) && kind.is_some_and(|kind| kind.starts_with(b"application/grpc"));
        let stream = if grpc { is_stream(path) } else { rest::is_stream(request.uri()) };
        Self { grpc, stream, public: !grpc && rest::is_public(path) }
    }

    /// A call of gRPC that is no stream begins when all of it is there, and only then its time.
    fn body<B>(&self, body: B) -> Body
    where
        B: http_body::Body<Data = bytes::Bytes> + Send + Unpin + 'static,
        B::Error: Into<BoxError>,
    {
        if self.grpc && !self.stream { Body::new(DeadlineBody::new(body)) } else { Body::new(body) }
    }

    fn unknown_caller(&self, text: &str) -> Response<Body> {
        if self.grpc {
            return status(Code::Unauthenticated, "Unauthorized", text).into_http();
        }
        rest::StatusError::new(StatusCode::UNAUTHORIZED, "Unauthorized", text).into_response()
    }

    /// This master does not know yet whether the caller may do this.
    fn not_ready(&self, auth: &Auth) -> Response<Body> {
        let text = "RBAC cache not synced yet; retry";
        if self.grpc {
            return unavailable(text).into_http();
        }
        if auth.age() < SYNC_GRACE {
            return rest::StatusError::unavailable(text).into_response();
        }
        // Without Retry-After, so that kubectl reports it instead of trying ten more times.
        let text = "this master has not reached a quorum since it started; see `quorate status`";
        rest::StatusError::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", text)
            .into_response()
    }

    /// The caller is known and may not do this.
    fn forbidden(&self, text: &str) -> Response<Body> {
        if self.grpc {
            return status(Code::PermissionDenied, "Forbidden", text).into_http();
        }
        rest::StatusError::forbidden(text).into_response()
    }

    fn overloaded(&self, path: &str) -> Response<Body> {
        let text = "too many requests are in flight; try again in a moment";
        match (self.grpc, etcd::is_etcd(path)) {
            (true, true) => etcd::too_many_requests().into_http(),
            (true, false) => status(Code::ResourceExhausted, "Overloaded", text).into_http(),
            (false, _) => rest::StatusError::too_many(text).into_response(),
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
pub(crate) struct RequestFilterLayer {
    pub metrics: Arc<Metrics>,
    pub auth: Arc<Auth>,
}

impl<S> Layer<S> for RequestFilterLayer {
    type Service = RequestFilter<S>;

    fn layer(&self, inner: S) -> Self::Service {
        RequestFilter { inner, metrics: Arc::clone(&self.metrics), auth: Arc::clone(&self.auth) }
    }
}

#[derive(Clone)]
pub(crate) struct RequestFilter<S> {
    inner: S,
    metrics: Arc<Metrics>,
    auth: Arc<Auth>,
}

impl<S, B> Service<Request<B>> for RequestFilter<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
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
        let metrics = Arc::clone(&self.metrics);
        metrics.requests.inc();
        let observation = Observation::start(&metrics.by_route, &class, &request);
        let caller = match authenticate(&self.auth, &class, &request) {
            Ok(caller) => caller,
            Err(refused) => {
                metrics.failed.inc();
                return Box::pin(async move { Ok(observation.finish(*refused)) });
            }
        };
        // Whoever asks whether this master lives hears it, however many others there are.
        let counted = caller.as_ref().filter(|_| !class.public);
        let permit =
            counted.map(|caller| Permit::take(&metrics, class.stream, caller.authenticated_user()));
        let Ok(permit) = permit.transpose() else {
            metrics.shed.inc();
            let refused = class.overloaded(request.uri().path());
            return Box::pin(async move { Ok(observation.finish(refused)) });
        };
        let connection = request.extensions_mut().remove::<Arc<Connection>>();
        if let Some(connection) = connection.as_ref().filter(|_| permit.is_some()) {
            connection.establish();
        }
        if let Some(caller) = &caller {
            request.extensions_mut().insert(Arc::clone(&caller.user));
        }
        let peer = request.extensions().get::<Arc<Peer>>();
        if let Some((presented, _)) = peer.and_then(|peer| peer.certificate.as_ref())
            && caller.as_ref().is_some_and(|caller| caller.acting_as().is_none())
        {
            let presented = Arc::clone(presented);
            request.extensions_mut().insert(presented);
        }
        let mut entry = AuditEntry::new(&request, caller, class.grpc);
        let start = Instant::now();
        let answer = self.inner.call(request.map(|body| class.body(body)));
        Box::pin(async move {
            let response = answer.await?;
            let failed = class.failed(&response);
            if failed {
                metrics.failed.inc();
            }
            let code = response.status().as_u16();
            let (method, path) = (&entry.method, &entry.path);
            tracing::debug!(%method, path, code, failed, elapsed = ?start.elapsed(), "request");
            let response = if failed { reword(response, path) } else { response };
            let response = observation.finish(response);
            entry.answered(code, failed);
            // A stream is open until its body is dropped, not until its headers are sent.
            Ok(if class.stream && !failed {
                attach_guard(response, permit)
            } else if write_timeout::is_large(&response) {
                write_timeout::with_timeout(response, connection, permit)
            } else {
                response
            })
        })
    }
}

/// Who the caller is; `None` for those who show nothing and ask for what everybody may see. gRPC's
/// methods and plain paths are judged here, resources where they are known.
fn authenticate<B>(
    auth: &Auth,
    class: &RequestClass,
    request: &Request<B>,
) -> Result<Option<Caller>, Box<Response<Body>>> {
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
    let known = peer.and_then(|peer| auth.authenticate(peer, request.headers()));
    let Some(user) = known else {
        let refused = || refuse(class.unknown_caller("Unauthorized"));
        return if class.public { Ok(None) } else { Err(refused()) };
    };
    // The dashboard's data routes are authorized as the gRPC methods that they correspond to.
    let method = ui::grpc_method(request.uri().path());
    let path = method.unwrap_or_else(|| request.uri().path());
    let needs_roles = !class.public && !user.is_in(MASTERS) && !SERVED_BEFORE_SYNC.contains(&path);
    if needs_roles && !auth.has_caught_up() {
        return Err(Box::new(class.not_ready(auth)));
    }
    let caller = auth.impersonate(user, request.headers()).map_err(refused)?;
    // Whatever the body is said to be: what counts is which service will answer.
    auth.require_call(&caller.user, path).map_err(refused)?;
    if !class.grpc && !class.public && method.is_none() && !path.starts_with("/api") {
        let verb = request.method().as_str().to_ascii_lowercase();
        auth.require(&caller.user, &Attributes::path(&verb, path)).map_err(refused)?;
    }
    Ok(Some(caller))
}

/// gRPC reports a message over the limit as OUT_OF_RANGE, which is our "revision is gone".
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
