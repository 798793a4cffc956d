//! JSON gateway of the etcd API (`POST /v3/kv/put` and so on), for clients without gRPC such as
//! Patroni, APISIX and curl.
//!
//! Each request is translated to its gRPC call and passes the same middleware, so both follow the
//! same rules. Messages use the proto3 JSON mapping with the field names of the `.proto` files.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderName, Method, Request, Response, StatusCode};
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures::future::{BoxFuture, Either};
use futures::{Stream, StreamExt as _};
use http_body_util::{BodyExt as _, Limited};
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use quorate_proto::FILE_DESCRIPTOR_SET;
use quorate_serve::limits::MAX_REQUEST_BYTES;
use serde_json::json;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Status};
use tower::util::BoxCloneService;
use tower::{Layer, Service, ServiceExt as _};

use crate::error::too_large;

/// Size limit of a JSON body, allowing for the base64 encoding of bytes.
const MAX_JSON_BYTES: usize = 2 * MAX_REQUEST_BYTES;
const JSON: &str = "application/json";
/// URL prefixes under which etcd versions serve the gateway.
const PREFIXES: [&str; 2] = ["/v3/", "/v3beta/"];
/// Request headers that are forwarded to the gRPC call.
const HEADERS: [HeaderName; 5] = [
    HOST,
    ORIGIN,
    AUTHORIZATION,
    HeaderName::from_static("token"),
    HeaderName::from_static("grpc-timeout"),
];

/// Path after the prefix, and the gRPC method it maps to.
const ROUTES: &[(&str, &str)] = &[
    ("kv/range", "/etcdserverpb.KV/Range"),
    ("kv/put", "/etcdserverpb.KV/Put"),
    ("kv/deleterange", "/etcdserverpb.KV/DeleteRange"),
    ("kv/txn", "/etcdserverpb.KV/Txn"),
    ("kv/compaction", "/etcdserverpb.KV/Compact"),
    ("watch", "/etcdserverpb.Watch/Watch"),
    ("lease/grant", "/etcdserverpb.Lease/LeaseGrant"),
    ("lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("kv/lease/revoke", "/etcdserverpb.Lease/LeaseRevoke"),
    ("lease/keepalive", "/etcdserverpb.Lease/LeaseKeepAlive"),
    ("lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("kv/lease/timetolive", "/etcdserverpb.Lease/LeaseTimeToLive"),
    ("lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("kv/lease/leases", "/etcdserverpb.Lease/LeaseLeases"),
    ("cluster/member/add", "/etcdserverpb.Cluster/MemberAdd"),
    ("cluster/member/remove", "/etcdserverpb.Cluster/MemberRemove"),
    ("cluster/member/update", "/etcdserverpb.Cluster/MemberUpdate"),
    ("cluster/member/list", "/etcdserverpb.Cluster/MemberList"),
    ("cluster/member/promote", "/etcdserverpb.Cluster/MemberPromote"),
    ("maintenance/alarm", "/etcdserverpb.Maintenance/Alarm"),
    ("maintenance/status", "/etcdserverpb.Maintenance/Status"),
    ("maintenance/defragment", "/etcdserverpb.Maintenance/Defragment"),
    ("maintenance/hash", "/etcdserverpb.Maintenance/HashKV"),
    ("maintenance/snapshot", "/etcdserverpb.Maintenance/Snapshot"),
    ("maintenance/transfer-leadership", "/etcdserverpb.Maintenance/MoveLeader"),
    ("maintenance/downgrade", "/etcdserverpb.Maintenance/Downgrade"),
    ("auth/enable", "/etcdserverpb.Auth/AuthEnable"),
    ("auth/disable", "/etcdserverpb.Auth/AuthDisable"),
    ("auth/status", "/etcdserverpb.Auth/AuthStatus"),
    ("auth/authenticate", "/etcdserverpb.Auth/Authenticate"),
    ("auth/user/add", "/etcdserverpb.Auth/UserAdd"),
    ("auth/user/get", "/etcdserverpb.Auth/UserGet"),
    ("auth/user/list", "/etcdserverpb.Auth/UserList"),
    ("auth/user/delete", "/etcdserverpb.Auth/UserDelete"),
    ("auth/user/changepw", "/etcdserverpb.Auth/UserChangePassword"),
    ("auth/user/grant", "/etcdserverpb.Auth/UserGrantRole"),
    ("auth/user/revoke", "/etcdserverpb.Auth/UserRevokeRole"),
    ("auth/role/add", "/etcdserverpb.Auth/RoleAdd"),
    ("auth/role/get", "/etcdserverpb.Auth/RoleGet"),
    ("auth/role/list", "/etcdserverpb.Auth/RoleList"),
    ("auth/role/delete", "/etcdserverpb.Auth/RoleDelete"),
    ("auth/role/grant", "/etcdserverpb.Auth/RoleGrantPermission"),
    ("auth/role/revoke", "/etcdserverpb.Auth/RoleRevokePermission"),
    ("election/campaign", "/v3electionpb.Election/Campaign"),
    ("election/proclaim", "/v3electionpb.Election/Proclaim"),
    ("election/leader", "/v3electionpb.Election/Leader"),
    ("election/observe", "/v3electionpb.Election/Observe"),
    ("election/resign", "/v3electionpb.Election/Resign"),
    ("lock/lock", "/v3lockpb.Lock/Lock"),
    ("lock/unlock", "/v3lockpb.Lock/Unlock"),
];

#[expect(clippy::expect_used, reason = "generated at build time from our .proto files")]
static DESCRIPTORS: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("our own descriptors"));

/// Maps a URL path to its gRPC method, or `None` if it is not a gateway path.
fn call_of(path: &str) -> Option<&'static str> {
    let rest = PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix))?;
    ROUTES.iter().find(|(name, _)| *name == rest).map(|(_, call)| *call)
}

/// Looks up the descriptor of `/package.Service/Method`.
fn method(call: &str) -> Option<MethodDescriptor> {
    let (service, method) = call.strip_prefix('/')?.split_once('/')?;
    let service = DESCRIPTORS.get_service_by_name(service)?;
    service.methods().find(|found| found.name() == method)
}

/// Tower layer that adds the JSON gateway in front of a gRPC service.
pub struct GatewayLayer;

impl<S> Layer<S> for GatewayLayer {
    type Service = Gateway<S>;

    fn layer(&self, inner: S) -> Gateway<S> {
        Gateway { inner }
    }
}

#[derive(Clone)]
pub struct Gateway<S> {
    inner: S,
}

impl<S, B> Service<Request<B>> for Gateway<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + 'static,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<tower::BoxError>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let request = request.map(Body::new);
        let Some(call) = call_of(request.uri().path()) else {
            return Either::Left(self.inner.call(request));
        };
        let inner = BoxCloneService::new(self.inner.clone());
        Either::Right(Box::pin(async move {
            if request.method() != Method::POST {
                let refused = Status::unimplemented("Method Not Allowed: use POST");
                return Ok(refusal(&refused, StatusCode::METHOD_NOT_ALLOWED));
            }
            let response = translate(inner, call, request).await;
            Ok(response.unwrap_or_else(|status| refusal(&status, http_code(status.code()))))
        }))
    }
}

/// Makes the gRPC call and returns the response as JSON: one object, or one line per message for a
/// stream.
async fn translate(
    inner: BoxCloneService<Request<Body>, Response<Body>, Infallible>,
    call: &'static str,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let method = method(call).ok_or_else(|| Status::unimplemented("unknown method"))?;
    let (parts, body) = request.into_parts();
    let problem = Arc::new(OnceLock::new());
    let messages = messages(body, method.input(), Arc::clone(&problem));
    let service = tower::service_fn(move |request: Request<tonic::body::Body>| {
        inner.clone().oneshot(with_caller_identity(request, &parts))
    });
    let mut client = tonic::client::Grpc::new(service).max_decoding_message_size(usize::MAX);
    let (codec, path) = (DynamicCodec(method.output()), PathAndQuery::from_static(call));
    // If the request body was invalid, report that error instead of the gRPC error that it caused.
    let explain = move |status| problem.get().cloned().unwrap_or(status);
    let messages = tonic::Request::new(messages);
    if !method.is_server_streaming() {
        let answer = client.client_streaming(messages, path, codec).await.map_err(&explain)?;
        return json(text_of(answer.get_ref())?);
    }
    let answers = client.streaming(messages, path, codec).await.map_err(&explain)?.into_inner();
    let lines = answers.map(move |answer| {
        let line = match answer.map_err(&explain).and_then(|message| text_of(&message)) {
            Ok(text) => [b"{\"result\":", text.as_slice(), b"}\n"].concat(),
            Err(status) => {
                let code = http_code(status.code());
                let error = json!({"grpc_code": status.code() as i32, "http_code": code.as_u16(),
                    "message": status.message(), "http_status": code.canonical_reason()});
                format!("{}\n", json!({"error": error})).into_bytes()
            }
        };
        Ok::<_, Infallible>(line)
    });
    json(Body::from_stream(lines))
}

/// Copies the original request's credentials and connection data to the gRPC call.
fn with_caller_identity(request: Request<tonic::body::Body>, original: &Parts) -> Request<Body> {
    let mut request = request.map(Body::new);
    // The middleware uses the HTTP version to detect requests that may come from a browser.
    *request.version_mut() = original.version;
    request.extensions_mut().extend(original.extensions.clone());
    for name in HEADERS {
        if let Some(value) = original.headers.get(&name) {
            request.headers_mut().insert(name, value.clone());
        }
    }
    request
}

/// Decodes the request messages from `body`. The body is read lazily, after the caller has been
/// authenticated. If it is invalid, the stream is empty and `problem` is set.
fn messages(
    body: Body,
    kind: MessageDescriptor,
    problem: Arc<OnceLock<Status>>,
) -> impl Stream<Item = DynamicMessage> + Send + 'static {
    let read = async move {
        let text = Limited::new(body, MAX_JSON_BYTES).collect().await.map_err(|_| too_large())?;
        parse(&text.to_bytes(), &kind).map_err(|error| Status::invalid_argument(error.to_string()))
    };
    futures::stream::once(read).flat_map(move |messages| {
        let messages = messages.unwrap_or_else(|status| {
            let _ = problem.set(status);
            Vec::new()
        });
        futures::stream::iter(messages)
    })
}

/// Parses concatenated JSON messages. Empty input yields one default message.
fn parse(text: &[u8], kind: &MessageDescriptor) -> serde_json::Result<Vec<DynamicMessage>> {
    let options = DeserializeOptions::new();
    let mut json = serde_json::Deserializer::from_slice(text);
    let mut messages = Vec::new();
    while json.end().is_err() {
        let kind = kind.clone();
        messages.push(DynamicMessage::deserialize_with_options(kind, &mut json, &options)?);
    }
    if messages.is_empty() {
        messages.push(DynamicMessage::new(kind.clone()));
    }
    Ok(messages)
}

fn text_of(message: &DynamicMessage) -> Result<Vec<u8>, Status> {
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut text = Vec::new();
    let written =
        message.serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options);
    written.map_err(|error| Status::internal(error.to_string()))?;
    Ok(text)
}

fn json(body: impl Into<Body>) -> Result<Response<Body>, Status> {
    let response = Response::builder().header(CONTENT_TYPE, JSON);
    response.body(body.into()).map_err(|error| Status::internal(error.to_string()))
}

fn refusal(status: &Status, code: StatusCode) -> Response<Body> {
    let text = status.message();
    let body = json!({"error": text, "message": text, "code": status.code() as i32});
    (code, [(CONTENT_TYPE, JSON)], body.to_string()).into_response()
}

/// Maps a gRPC code to an HTTP status, as grpc-gateway does.
pub fn http_code(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Codec for messages known only by descriptor. Holds the response's descriptor.
struct DynamicCodec(MessageDescriptor);

impl Codec for DynamicCodec {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self(self.0.clone())
    }

    fn decoder(&mut self) -> Self {
        Self(self.0.clone())
    }
}

impl Encoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, item: DynamicMessage, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode(to).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let message = DynamicMessage::decode(self.0.clone(), from);
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

#[cfg(test)]
#[path = "gateway_test.rs"]
mod tests;
