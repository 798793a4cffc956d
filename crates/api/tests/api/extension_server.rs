//! Test fixture: an HTTPS server on loopback that stands in for webhooks and extension servers.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use k8s_openapi::ByteString;
use parking_lot::Mutex;
use quorate_pki::{CertificateAuthority, Profile, Tls};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};
use tokio_util::task::AbortOnDropHandle;

/// A request as the server received it.
pub struct Received {
    pub method: String,
    pub uri: String,
    pub headers: HeaderMap,
    /// Null if it is not JSON.
    pub body: Value,
}

type Handler = fn(&Received) -> Value;
type Log = Arc<Mutex<Vec<Received>>>;

/// A test server with a certificate for 127.0.0.1 and the Service `default/extension`. It redirects
/// paths that end in `/moved`.
pub struct ExtensionServer {
    pub port: u16,
    pub ca_bundle: Value,
    received: Log,
    _task: AbortOnDropHandle<()>,
}

impl ExtensionServer {
    /// If `client_ca` is set, the server requires a client certificate from that CA.
    pub async fn start(client_ca: Option<&str>, handler: Handler) -> Self {
        let hosts = vec!["127.0.0.1".to_owned(), "extension.default.svc".to_owned()];
        let profile = Profile {
            common_name: "extension".into(),
            organisation: "test".into(),
            hosts,
            ..Profile::admin()
        };
        let tls = CertificateAuthority::new().unwrap().issue(&profile).unwrap();
        let acceptor = acceptor(&tls, client_ca);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let received = Log::default();
        let log = Arc::clone(&received);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(acceptor.clone(), stream, handler, Arc::clone(&log)));
            }
        });
        let ca_bundle = json!(ByteString(tls.ca.clone().into_bytes()));
        Self { port, ca_bundle, received, _task: AbortOnDropHandle::new(task) }
    }

    /// The `clientConfig` of a webhook at `path`.
    pub fn client_config(&self, path: &str) -> Value {
        json!({"url": format!("https://127.0.0.1:{}{path}", self.port), "caBundle": self.ca_bundle})
    }

    /// Returns the requests received since the last call.
    pub fn take(&self) -> Vec<Received> {
        std::mem::take(&mut *self.received.lock())
    }
}

fn acceptor(tls: &Tls, client_ca: Option<&str>) -> TlsAcceptor {
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let provider = Arc::new(quorate_net_util::crypto_provider());
    let verifier = match client_ca {
        Some(pem) => {
            let mut roots = RootCertStore::empty();
            roots.add(certificate(pem)).unwrap();
            let provider = Arc::clone(&provider);
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap()
        }
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let key = PrivateKeyDer::from_pem_slice(tls.key.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![certificate(&tls.cert)], key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}

async fn serve(acceptor: TlsAcceptor, stream: TcpStream, handler: Handler, log: Log) {
    let Ok(stream) = Box::pin(acceptor.accept(stream)).await else { return };
    let service =
        service_fn(move |request: Request<Incoming>| respond(request, handler, Arc::clone(&log)));
    let _ = Box::pin(http1::Builder::new().serve_connection(TokioIo::new(stream), service)).await;
}

async fn respond(
    request: Request<Incoming>,
    handler: Handler,
    log: Log,
) -> Result<Response<Body>, Infallible> {
    let (head, body) = request.into_parts();
    let bytes = body.collect().await.unwrap().to_bytes();
    let received = Received {
        method: head.method.to_string(),
        uri: head.uri.to_string(),
        headers: head.headers,
        body: serde_json::from_slice(&bytes).unwrap_or_default(),
    };
    let body = Body::from(handler(&received).to_string());
    let mut response = Response::builder().header("content-type", "application/json");
    if received.uri.ends_with("/moved") {
        response = response.status(307).header("location", "/api/v1/secrets");
    }
    log.lock().push(received);
    Ok(response.body(body).unwrap())
}
