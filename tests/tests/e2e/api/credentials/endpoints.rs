//! Every endpoint of a master, listed from the `.proto` files and from API discovery.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use quorate_client::MasterEntry;
use serde_json::Value;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::identity::Identity;

const EMPTY_GRPC_MESSAGE: &[u8] = &[0; 5];
const OTHER_ROUTES: &[&str] =
    &["/api", "/apis", "/openapi/v2", "/openapi/v3", "/metrics", "/metrics/cluster"];
/// etcd's JSON gateway, which has only POST routes.
const GATEWAY_ROUTES: &[&str] = &[
    "/v3/kv/range",
    "/v3/kv/put",
    "/v3/watch",
    "/v3/lease/grant",
    "/v3/auth/authenticate",
    "/v3/maintenance/snapshot",
    "/v3/cluster/member/list",
];
const OTHER_METHODS: &[&str] = &[
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// TLS refused the certificate.
    Disconnected,
    Unauthenticated,
    Forbidden,
    /// Any other response: the caller was let in.
    Served,
}

#[derive(Debug)]
pub struct Endpoint {
    method: &'static str,
    path: String,
    grpc: bool,
}

impl Endpoint {
    pub fn rest(method: &'static str, path: impl Into<String>) -> Self {
        Self { method, path: path.into(), grpc: false }
    }

    fn grpc(path: impl Into<String>) -> Self {
        Self { method: "POST", path: path.into(), grpc: true }
    }

    pub fn peer_state() -> Self {
        Self::grpc("/quorate.peer.v1.Peer/State")
    }

    fn is_peer(&self) -> bool {
        self.path.starts_with("/quorate.peer.")
    }

    /// On a new connection.
    pub async fn call(&self, identity: &Identity, master: &MasterEntry) -> Result<Outcome> {
        let url = if self.is_peer() { &master.peer_url } else { &master.url };
        self.call_on(&mut identity.channel(url)?, identity).await
    }

    async fn call_on(&self, channel: &mut Channel, identity: &Identity) -> Result<Outcome> {
        let body = if self.grpc { EMPTY_GRPC_MESSAGE } else { b"{}" };
        let Ok(response) = send(channel, self.request(identity, body)?).await else {
            return Ok(Outcome::Disconnected);
        };
        let code = Status::from_header_map(response.headers()).map(|status| status.code());
        Ok(match (response.status(), code) {
            (StatusCode::UNAUTHORIZED, _) | (_, Some(Code::Unauthenticated)) => {
                Outcome::Unauthenticated
            }
            (StatusCode::FORBIDDEN, _) | (_, Some(Code::PermissionDenied)) => Outcome::Forbidden,
            _ => Outcome::Served,
        })
    }

    fn request(&self, identity: &Identity, body: &[u8]) -> Result<Request<Body>> {
        let content_type = if self.grpc { "application/grpc" } else { "application/json" };
        let mut request = Request::builder().method(self.method).uri(&self.path);
        request = request.header("content-type", content_type);
        if let Some(token) = &identity.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        Ok(request.body(Body::new(Full::new(Bytes::copy_from_slice(body))))?)
    }
}

async fn send(channel: &mut Channel, request: Request<Body>) -> Result<Response<Body>> {
    std::future::poll_fn(|context| channel.poll_ready(context)).await?;
    Ok(channel.call(request).await?)
}

pub async fn json(
    identity: &Identity,
    url: &str,
    method: &'static str,
    path: &str,
    body: &str,
) -> Result<Value> {
    let request = Endpoint::rest(method, path).request(identity, body.as_bytes())?;
    let response = send(&mut identity.channel(url)?, request).await?;
    Ok(serde_json::from_slice(&response.into_body().collect().await?.to_bytes())?)
}

/// Opens a stream that any caller may have; the future resolves when it ends.
pub async fn open_stream(
    identity: &Identity,
    master: &MasterEntry,
) -> Result<impl Future<Output = ()> + use<>> {
    let watch = Endpoint::grpc("/grpc.health.v1.Health/Watch");
    let mut channel = identity.channel(&master.url)?;
    let mut body =
        send(&mut channel, watch.request(identity, EMPTY_GRPC_MESSAGE)?).await?.into_body();
    ensure!(body.frame().await.context("the stream ended at once")??.is_data());
    Ok(async move {
        drop(body.collect().await);
        drop(channel);
    })
}

/// The endpoints that do not refuse this identity as unknown.
pub async fn opened<'e>(
    endpoints: &'e [Endpoint],
    identity: &Identity,
    master: &MasterEntry,
) -> Result<Vec<(&'e Endpoint, Outcome)>> {
    let (mut api, mut peer) = (identity.channel(&master.url)?, identity.channel(&master.peer_url)?);
    let mut opened = Vec::new();
    for endpoint in endpoints {
        let channel = if endpoint.is_peer() { &mut peer } else { &mut api };
        let outcome = endpoint.call_on(channel, identity).await?;
        if !matches!(outcome, Outcome::Disconnected | Outcome::Unauthenticated) {
            opened.push((endpoint, outcome));
        }
    }
    Ok(opened)
}

pub async fn all(admin: &Identity, master: &MasterEntry) -> Result<Vec<Endpoint>> {
    let mut all: Vec<_> = OTHER_METHODS.iter().map(|path| Endpoint::grpc(*path)).collect();
    all.extend(GATEWAY_ROUTES.iter().map(|path| Endpoint::rest("POST", *path)));
    let protos = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
    for folder in ["quorate/v1", "quorate/peer/v1", "etcd"] {
        for file in std::fs::read_dir(protos.join(folder))? {
            all.extend(methods(&std::fs::read_to_string(file?.path())?));
        }
    }
    let mut routes: Vec<_> = OTHER_ROUTES.iter().map(|path| (*path).to_owned()).collect();
    let groups = json(admin, &master.url, "GET", "/apis", "").await?;
    let versions = items(&groups["groups"]).flat_map(|group| items(&group["versions"]));
    let bases = versions.filter_map(|it| Some(format!("/apis/{}", it["groupVersion"].as_str()?)));
    for base in bases.chain(["/api/v1".to_owned()]) {
        let resources = json(admin, &master.url, "GET", &base, "").await?;
        for resource in items(&resources["resources"]) {
            let scope = if resource["namespaced"] == true { "/namespaces/default" } else { "" };
            let name = resource["name"].as_str().context("a resource without a name")?;
            routes.push(format!("{base}{scope}/{}", name.replacen('/', "/x/", 1)));
        }
    }
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
        all.extend(routes.iter().map(|path| Endpoint::rest(method, path)));
    }
    Ok(all)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The methods that a `.proto` file declares.
fn methods(proto: &str) -> Vec<Endpoint> {
    let (mut package, mut service, mut methods) = ("", "", Vec::new());
    for line in proto.lines() {
        let mut words = line.trim().split([' ', '(', ';']);
        match (words.next(), words.next()) {
            (Some("package"), Some(name)) => package = name,
            (Some("service"), Some(name)) => service = name,
            (Some("rpc"), Some(name)) => {
                methods.push(Endpoint::grpc(format!("/{package}.{service}/{name}")));
            }
            _ => {}
        }
    }
    methods
}
