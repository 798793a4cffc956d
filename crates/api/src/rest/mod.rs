//! Kubernetes REST API: one set of generic handlers for all resource kinds.
//!
//! [`Rest::serve`] parses the path, looks up the kind and dispatches on the verb. Handlers decode
//! the request, call the registry or the write service, and render the result. Kind-specific
//! behaviour belongs to the kind's definition; only subresources are special-cased here.

mod aggregation;
mod components;
mod discovery;
mod health;
mod issuer;
mod metrics;
mod openapi;
mod openapi_v2;
mod request;
mod response;
mod streams;
mod subresources;
mod unserved;
mod verbs;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, WARNING};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use quorate_dashboard as ui;
use quorate_dispatcher as nodes;
use quorate_etcd_api::ETCD_VERSION;
use quorate_objects::{Kind, kinds};
use quorate_pod_streams::BodySocket;
use quorate_proto::failover::NO_RETRY;
use quorate_registry::{Consistency, Registry, RequestId, Subresource, Warnings};
use quorate_serve::auth::{
    Attributes, Auth, ISSUER_CONFIGURATION_PATH, KEY_SET_PATH, Review, User,
};
use quorate_serve::idempotency;
use quorate_serve::kubernetes_status::{Result, StatusError};
use quorate_serve::limits::{REQUEST_TIMEOUT, admission_timeout};
use quorate_store::SharedStore;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use request::accept::Accept;
use request::path::{ResourceRequest, Target};
use request::query::Query;
use request::{accept, body, path};
use response::render::{IncludeObject, Renderer, respond};

use crate::versions::Version;
pub(crate) use aggregation::Backends;
pub(crate) use discovery::rank;
pub(crate) use request::path::{connects, is_public, is_stream, resource_request};
pub(crate) use response::outage::Outage;

use crate::offload::{Cost, Overloaded};
use crate::outbound::Outbound;
use crate::writes::Grant;

/// Major and minor version of the Kubernetes API that is served.
const KUBERNETES: (&str, &str) = ("1", "37");
/// How many log files of nodes a master holds in memory at once.
pub(crate) const MAX_NODE_LOG_READS: usize = 4;

/// State shared by all REST requests.
pub(crate) struct Rest {
    pub registry: Registry,
    pub auth: Arc<Auth>,
    pub store: SharedStore,
    /// Version of the binary.
    pub version: String,
    pub commit: &'static str,
    /// Node agent sessions, used to open streams to pods.
    pub nodes: nodes::Shared,
    /// Concurrency limit for exec, attach and port-forward sessions and proxied requests.
    pub sessions: Arc<Semaphore>,
    /// Concurrency limit for the connections (links) of resumable streams.
    pub links: Arc<Semaphore>,
    /// Concurrency limit for reads of nodes' log files.
    pub node_logs: Arc<Semaphore>,
    /// Connections to extension servers.
    pub outbound: Outbound,
    /// The extension servers of APIServices.
    pub backends: Backends,
    /// Decides whether clients should retry while there is no leader.
    pub outage: Outage,
    /// The pods that watch Ingresses here.
    pub ingress_watches: Arc<quorate_monitor::ingress::Watches>,
    /// Ends watches when the master shuts down.
    pub cancel: CancellationToken,
}

/// A request for objects of one kind.
struct Call {
    rest: Arc<Rest>,
    request: ResourceRequest,
    kind: &'static Kind,
    /// Set if the request's API version differs from the storage version.
    version: Option<Version>,
    query: Query,
    headers: HeaderMap,
    user: Arc<User>,
    grant: Grant,
    /// Sent with the response, whether the request succeeds or fails.
    warnings: Warnings,
    /// Set once the body of a write with an `Idempotency-Key` has been read.
    request_id: OnceLock<RequestId>,
}

impl Rest {
    /// Serves every request that no gRPC service has matched.
    pub async fn serve(self: Arc<Self>, request: Request<Body>) -> Response {
        let kind = request.headers().get(CONTENT_TYPE);
        if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
            let path = request.uri().path();
            let text = format!("unknown service or method {path}");
            return quorate_serve::error::status(Code::Unimplemented, "Unimplemented", text)
                .into_http();
        }
        let arrived = Instant::now();
        let result = Arc::clone(&self).route(request).await;
        let response = result.unwrap_or_else(StatusError::into_response);
        self.outage.limit_retries(response, arrived, || self.store.status().applied_index)
    }

    async fn route(self: Arc<Self>, request: Request<Body>) -> Result<Response> {
        let (parts, body) = request.into_parts();
        let query = Query::of(&parts.uri);
        let target = Target::parse(&parts.method, &parts.uri, &query)?;
        // The middleware has already authorized paths outside `/api` and `/apis`.
        let Some(target) = target else {
            return self.plain(&parts, &query).await;
        };
        let grant = self.authorize(&target, &query, &parts)?;
        if let Some(backend) = self.backend_for(&target) {
            let response = Box::pin(self.aggregate(backend, parts, body)).await;
            return Ok(([(NO_RETRY, "true")], response).into_response());
        }
        let target = match target {
            Target::Resource(request) => {
                return Box::pin(self.resource(request, grant, query, parts, body)).await;
            }
            other => other,
        };
        if !matches!(parts.method, Method::GET | Method::HEAD) {
            return Err(StatusError::method_not_allowed());
        }
        match target {
            Target::CoreVersions => discovery::core(&parts.headers),
            Target::Groups => discovery::groups(&parts.headers, &self.backends.discovered()),
            Target::Group(group) => {
                discovery::group(&parts.headers, &group, &self.backends.discovered())
            }
            Target::Resources(group, version) => {
                discovery::resources(&parts.headers, &group, &version)
            }
            Target::Resource(_) => Err(StatusError::no_resource()),
        }
    }

    fn authorize(&self, target: &Target, query: &Query, parts: &Parts) -> Result<Grant> {
        let wanted = match target {
            Target::Resource(request) => request.attributes(query),
            _ => Attributes::path(&parts.method.as_str().to_ascii_lowercase(), parts.uri.path()),
        };
        let unknown = || StatusError::new(StatusCode::UNAUTHORIZED, "Unauthorized", "Unauthorized");
        let user = parts.extensions.get::<Arc<User>>().cloned().ok_or_else(unknown)?;
        Grant::new(&self.auth, user, wanted, |text, wanted| {
            StatusError::forbidden(text).about(&wanted.resource_and_group(), &wanted.name)
        })
    }

    /// Serves non-resource paths: the dashboard, OpenAPI, issuer discovery, version and health.
    async fn plain(&self, parts: &Parts, query: &Query) -> Result<Response> {
        let path = parts.uri.path();
        if !matches!(parts.method, Method::GET | Method::HEAD) {
            return Err(match path {
                "/version" => StatusError::method_not_allowed(),
                _ => StatusError::no_resource(),
            });
        }
        if ui::is_ours(path) {
            return ui::serve(path).ok_or_else(StatusError::no_resource);
        }
        let path = path.trim_end_matches('/');
        if let Some(path) = path.strip_prefix("/openapi/v3") {
            return openapi::serve(path, &parts.headers);
        }
        match path {
            "/openapi/v2" => openapi::serve_v2(&parts.headers).await,
            ISSUER_CONFIGURATION_PATH => Ok(issuer::configuration()),
            KEY_SET_PATH => issuer::key_set(&self.auth).await,
            "/version" => self.version(&parts.headers),
            "" if accept::is_browser(&parts.headers) => Ok(ui::redirect("ui/")),
            "" => root(&parts.headers),
            _ => health::serve(self, path, query).await,
        }
    }

    async fn catch_up(&self) -> Result<()> {
        Ok(self.registry.sync_cache(Consistency::Linearizable).await?)
    }

    fn version(&self, headers: &HeaderMap) -> Result<Response> {
        let (major, minor) = KUBERNETES;
        let version = json!({
            "major": major, "minor": minor,
            "gitVersion": format!("v{major}.{minor}.0+quorate.{}", self.version),
            "gitCommit": self.commit, "gitTreeState": "", "buildDate": "",
            "goVersion": "", "compiler": "rustc",
            // Clients of etcd's gRPC gateway read the etcd version from these fields.
            "etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION,
            "platform": format!("{}/{}", std::env::consts::OS, go_arch()),
        });
        respond(Accept::of(headers)?, StatusCode::OK, version.to_string().into_bytes())
    }

    async fn resource(
        self: Arc<Self>,
        request: ResourceRequest,
        grant: Grant,
        mut query: Query,
        parts: Parts,
        body: Body,
    ) -> Result<Response> {
        let user = Arc::clone(grant.user());
        if let Some(review) = Review::of(&request.group, &request.version, &request.resource) {
            return self.review(review, &user, &request, &parts, body).await;
        }
        let ResourceRequest { group, version, resource, .. } = &request;
        if group.is_empty() && version == "v1" && resource == components::RESOURCE {
            return Box::pin(self.component_statuses(&request, &query, &parts.headers)).await;
        }
        let measures = group == metrics::GROUP && version == metrics::VERSION;
        let mut other = Version::find(group, version, resource);
        if other.is_none() && !measures && find(group, version, resource).is_none() {
            // The CRD may exist without having reached this master's cache yet.
            within("nothing was changed", self.catch_up()).await?;
            other = Version::find(group, version, resource);
        }
        let kind = match other {
            Some(other) => Some(other.kind),
            None if measures => metrics::kind_of(resource),
            None => find(group, version, resource),
        };
        let kind = kind.ok_or_else(|| unserved::error(group, version, resource))?;
        if !kind.namespaced && !request.namespace.is_empty() {
            return Err(StatusError::no_resource());
        }
        if let Some(version) = &other {
            query.change("fieldSelector", |text| version.field_selector(text));
        }
        let (headers, warnings) = (parts.headers.clone(), Warnings::collecting());
        let (rest, version, request_id) = (self, other, OnceLock::new());
        let call = Call {
            rest,
            request,
            kind,
            version,
            query,
            headers,
            user,
            grant,
            warnings,
            request_id,
        };
        if measures {
            return within("nothing was changed", call.measure()).await;
        }
        call.warn_if_deprecated();
        let result = Box::pin(call.dispatch(parts, body)).await;
        Ok(with_warnings(result.unwrap_or_else(StatusError::into_response), &call.warnings))
    }
}

/// Adds a `Warning` header for each warning.
fn with_warnings(mut response: Response, warnings: &Warnings) -> Response {
    for warning in warnings.take() {
        let quoted = warning.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{quoted}\"")) {
            response.headers_mut().append(WARNING, value);
        }
    }
    response
}

/// Runs `work` with the request timeout. `effect` tells the client what a timeout means for its
/// request.
fn within<T>(
    effect: &str,
    work: impl Future<Output = Result<T>>,
) -> impl Future<Output = Result<T>> {
    within_limit(REQUEST_TIMEOUT, effect, work)
}

async fn within_limit<T>(
    limit: Duration,
    effect: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| {
        let text = format!("Timeout: request did not complete within {limit:?}; {effect}");
        Err(StatusError::new(StatusCode::GATEWAY_TIMEOUT, "Timeout", text))
    })
}

impl Call {
    async fn dispatch(&self, mut parts: Parts, body: Body) -> Result<Response> {
        if self.request.subresource == path::PROXY {
            return self.admitted_proxy(parts, body).await;
        }
        if self.request.connects() {
            let limit = admission_timeout(&self.rest.registry);
            return within_limit(limit, "nothing was changed", self.connect(&mut parts)).await;
        }
        if matches!(self.request.verb, "get" | "list" | "watch") {
            return within("nothing was changed", self.read(&mut parts)).await;
        }
        let work = async {
            let body = body::read(body).await?;
            let target = parts.uri.path_and_query().map_or("", |target| target.as_str());
            let request = || [parts.method.as_str().as_bytes(), target.as_bytes(), &body[..]];
            if let Some(id) = idempotency::request_id(&self.headers, &self.user, request)? {
                self.request_id.get_or_init(|| id);
            }
            let result = self.cost(&body)?.run(self.write(&body)).await?;
            self.rest.registry.conclude(self.request_id.get()).await?;
            result
        };
        let limit = admission_timeout(&self.rest.registry);
        within_limit(limit, "the write may or may not take effect", work).await
    }

    async fn read(&self, parts: &mut Parts) -> Result<Response> {
        match (self.request.verb, self.request.subresource.as_str()) {
            ("get", "") => self.get().await,
            ("list", "") => self.list().await,
            ("watch", "") => {
                let socket = BodySocket::for_watch(parts).await?;
                Ok(self.deliver(
                    self.watch(parts.extensions.remove().unwrap_or_default()).await?,
                    socket,
                ))
            }
            ("get", "status") if self.kind.has_status => self.get().await,
            ("get", "approval") if *self.kind == kinds::CERTIFICATE_SIGNING_REQUEST => {
                self.get().await
            }
            ("get", "scale") => self.scale(&Bytes::new()).await,
            _ => self.read_pod(parts).await,
        }
    }

    fn cost(&self, body: &[u8]) -> Result<Cost> {
        let ResourceRequest { namespace, name, .. } = &self.request;
        let size = body::size(&self.headers, body);
        Ok(Cost::of_write(&self.rest.registry, self.kind, namespace, name, size)?)
    }

    async fn write(&self, body: &Bytes) -> Result<Response> {
        let (verb, subresource) = (self.request.verb, self.request.subresource.as_str());
        if self.kind.namespaced && self.request.namespace.is_empty() {
            // Only reads may span all namespaces.
            return Err(StatusError::method_not_allowed());
        }
        if self.request.name.is_empty() && matches!(verb, "update" | "patch") {
            return Err(StatusError::method_not_allowed());
        }
        // Nothing is written if the response cannot be rendered.
        self.renderer()?;
        let part = match subresource {
            "" => Subresource::Main,
            "status" if self.kind.has_status => Subresource::Status,
            "finalize" if self.kind == &kinds::NAMESPACE && verb == "update" => {
                Subresource::Finalize
            }
            "approval" if *self.kind == kinds::CERTIFICATE_SIGNING_REQUEST => Subresource::Approval,
            "scale" => return self.scale(body).await,
            "token" if *self.kind == kinds::SERVICE_ACCOUNT => {
                return self.token(body).await;
            }
            _ => return self.write_pod(body).await,
        };
        match (verb, part) {
            ("create", Subresource::Main) => self.create(body).await,
            ("update", _) => self.update(body, part).await,
            ("patch", _) => self.patch(body, part).await,
            ("delete", Subresource::Main) => self.delete(body).await,
            ("deletecollection", Subresource::Main)
                if discovery::verbs(self.kind).contains(&verb) =>
            {
                self.delete_collection(body).await
            }
            _ => Err(StatusError::method_not_allowed()),
        }
    }

    /// The error for a subresource request that has no handler.
    fn unhandled(&self) -> StatusError {
        let ResourceRequest { group, resource, subresource, .. } = &self.request;
        let wanted = (group.as_str(), resource.as_str(), subresource.as_str());
        let exists = discovery::served()
            .iter()
            .any(|one| (one.group, one.resource, one.subresource) == wanted);
        if exists { StatusError::method_not_allowed() } else { StatusError::no_resource() }
    }

    fn renderer(&self) -> Result<Renderer> {
        Ok(Renderer {
            kind: self.kind,
            version: self.version,
            accept: Accept::of(&self.headers)?,
            include: IncludeObject::parse(self.query.get("includeObject"))?,
            now: quorate_objects::time::timestamp(),
        })
    }
}

/// Looks up a served kind by group, version and plural resource name.
fn find(group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
    kinds::find(|kind| {
        kind.plural == plural && kind.group == group && kind.version == version && kind.is_served()
    })
}

/// The group, version and resource of a request, if they name a stored kind in a served version.
pub(crate) fn served_as(
    request: &ResourceRequest,
) -> Option<(&'static str, &'static str, &'static str)> {
    let ResourceRequest { group, version, resource, .. } = request;
    match find(group, version, resource) {
        Some(kind) => Some((kind.group, kind.version, kind.plural)),
        None => Version::find(group, version, resource)
            .map(|other| (other.group, other.version, other.kind.plural)),
    }
}

/// Serves `/`: the list of top-level paths.
fn root(headers: &HeaderMap) -> Result<Response> {
    let paths = json!({"paths": [
        ISSUER_CONFIGURATION_PATH, "/api", "/api/v1", "/apis", "/healthz", "/livez", "/openapi/v2",
        "/openapi/v3", KEY_SET_PATH, "/readyz", "/version",
    ]});
    respond(Accept::of(headers)?, StatusCode::OK, paths.to_string().into_bytes())
}

/// The CPU architecture as a `GOARCH` name.
fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

impl From<Overloaded> for StatusError {
    fn from(error: Overloaded) -> Self {
        Self::too_many(error.to_string())
    }
}
