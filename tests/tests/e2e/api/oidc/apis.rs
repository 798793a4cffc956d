//! One request to each of a master's APIs, with a bearer token.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Result, bail};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{StreamExt as _, stream};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody};
use quorate_testkit::TestCluster;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::transport::{Certificate, Channel, ClientTlsConfig};
use tonic::{Code, Status};

/// The pod that [`Api::Exec`] needs.
pub const POD: &str = "sso";
/// A request with only its first field: the kind ConfigMap of v1.
const CONFIG_MAPS: &[u8] = b"\x0a\x0f\x0a\x02v1\x12\x09ConfigMap";

#[derive(Clone, Copy, Debug)]
pub enum Api {
    Get(&'static str),
    Post(&'static str, &'static str),
    /// A method, and its request in protobuf.
    Grpc(&'static str, &'static [u8]),
    /// The same for one whose input stays open.
    Bidirectional(&'static str, &'static [u8]),
    /// A WebSocket.
    Exec,
}

pub const REST: Api = Api::Get("/api/v1/configmaps");
pub const CALLS: [Api; 4] = [
    REST,
    Api::Grpc("/quorate.v1.Objects/List", CONFIG_MAPS),
    Api::Grpc("/etcdserverpb.KV/Range", b"\x0a\x01a"),
    Api::Post("/v3/kv/range", r#"{"key": "YQ=="}"#),
];
pub const STREAMS: [Api; 4] = [
    Api::Get("/api/v1/configmaps?watch=true"),
    Api::Grpc("/quorate.v1.Objects/Watch", CONFIG_MAPS),
    Api::Bidirectional("/etcdserverpb.Watch/Watch", b"\x0a\x03\x0a\x01a"),
    Api::Exec,
];

/// Resolves when a response has ended.
pub type End = LocalBoxFuture<'static, ()>;

impl Api {
    /// `None` if the master at `url` refuses the token. Any other failure is an error.
    pub async fn open(self, cluster: &TestCluster, url: &str, token: &str) -> Result<Option<End>> {
        let ca = std::fs::read(cluster.dir().join("pki/ca.crt"))?;
        let framed = |it: &[u8]| Bytes::from([&[0, 0, 0, 0, it.len() as u8][..], it].concat());
        let (json, grpc) = ("application/json", "application/grpc");
        let (request, content_type, body) = match self {
            Self::Get(path) => (Request::get(path), json, Body::empty()),
            Self::Post(path, text) => {
                (Request::post(path), json, Body::new(Full::new(Bytes::from(text))))
            }
            Self::Grpc(path, message) => {
                (Request::post(path), grpc, Body::new(Full::new(framed(message))))
            }
            Self::Bidirectional(path, message) => {
                let first = Full::new(framed(message)).frame().await;
                let frames = stream::iter(first).chain(stream::pending());
                (Request::post(path), grpc, Body::new(StreamBody::new(frames)))
            }
            Self::Exec => return Box::pin(exec(&ca, url, token)).await,
        };
        let request = request.header("content-type", content_type);
        let request = request.header("authorization", format!("Bearer {token}")).body(body)?;
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca));
        let mut channel = Channel::from_shared(url.to_owned())?.tls_config(tls)?.connect_lazy();
        std::future::poll_fn(|context| channel.poll_ready(context)).await?;
        let response = channel.call(request).await?;
        let code = Status::from_header_map(response.headers()).map(|status| status.code());
        match (response.status(), code) {
            (StatusCode::UNAUTHORIZED, _) | (_, Some(Code::Unauthenticated)) => Ok(None),
            (StatusCode::OK, None) => Ok(Some(Box::pin(async move {
                let _ = BodyExt::collect(response.into_body()).await;
                drop(channel);
            }))),
            _ => bail!("{self:?}: {} {:?}", response.status(), response.headers()),
        }
    }
}

async fn exec(ca: &[u8], url: &str, token: &str) -> Result<Option<End>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca).flatten());
    let config = ClientConfig::builder_with_provider(Arc::new(quorate_net_util::crypto_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let address: SocketAddr = url.trim_start_matches("https://").parse()?;
    let (name, stream) = (ServerName::from(address.ip()), TcpStream::connect(address).await?);
    let mut stream =
        BufReader::new(TlsConnector::from(Arc::new(config)).connect(name, stream).await?);
    let request = format!(
        "GET /api/v1/namespaces/default/pods/{POD}/exec?command=sleep&command=600&stdout=true \
         HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\nConnection: Upgrade\r\n\
         Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
         Sec-WebSocket-Protocol: v4.channel.k8s.io\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    match line.split(' ').nth(1) {
        Some("401") => Ok(None),
        Some("101") => Ok(Some(Box::pin(async move {
            let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
        }))),
        _ => bail!("exec: {line}"),
    }
}
