//! HTTP/1.1 client for JSON APIs over mTLS. Every system is measured with it, and it shares no code
//! with Quorate's own client.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use parking_lot::Mutex;
use quorate_net_util::http1::{self, SendRequest};
use quorate_testkit::Certificates;
use quorate_tools::tls::Connector;
use serde_json::Value;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE_BYTES: usize = 1 << 30;

type Connection = SendRequest<Full<Bytes>>;

/// A client of one server. It keeps one connection open for each concurrent request.
pub struct Client {
    url: String,
    tls: Connector,
    idle: Mutex<Vec<Connection>>,
}

impl Client {
    pub fn new(url: String, certificates: &Certificates) -> Result<Self> {
        let tls = Connector::new(certificates, &["http/1.1"])?;
        Ok(Self { url, tls, idle: Mutex::default() })
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        let body = self.get_raw(path).await?;
        serde_json::from_slice(&body).with_context(|| format!("GET {path} returned invalid JSON"))
    }

    pub async fn get_raw(&self, path: &str) -> Result<Bytes> {
        self.request(Method::GET, path, Bytes::new(), None).await
    }

    /// Creates an object. A conflict counts as success: an earlier attempt has created it.
    pub async fn create(&self, path: &str, object: &Value) -> Result<()> {
        let body = serde_json::to_vec(object)?.into();
        self.request(Method::POST, path, body, Some(StatusCode::CONFLICT)).await.map(drop)
    }

    /// Applies a JSON merge patch, and returns the object.
    pub async fn patch(&self, path: &str, patch: &Value) -> Result<Value> {
        let body = serde_json::to_vec(patch)?.into();
        Ok(serde_json::from_slice(&self.request(Method::PATCH, path, body, None).await?)?)
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        also_accept: Option<StatusCode>,
    ) -> Result<Bytes> {
        let content_type = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let request = Request::builder()
            .method(&method)
            .uri(path)
            .header(HOST, self.url.trim_start_matches("https://"))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, content_type)
            .body(Full::new(body))?;
        let what = || format!("{method} {}{path}", self.url);
        let exchange = tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(self.exchange(request)));
        let (status, body) = exchange.await.with_context(what)?.with_context(what)?;
        let accepted = status.is_success() || Some(status) == also_accept;
        ensure!(accepted, "{}: {status}: {}", what(), String::from_utf8_lossy(&body));
        Ok(body)
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<(StatusCode, Bytes)> {
        let mut connection = self.connection().await?;
        let (head, body) = connection.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
        self.idle.lock().push(connection);
        Ok((head.status, body))
    }

    async fn connection(&self) -> Result<Connection> {
        let take = || self.idle.lock().pop();
        while let Some(mut connection) = take() {
            if connection.ready().await.is_ok() {
                return Ok(connection);
            }
        }
        Ok(http1::connect(self.tls.connect(&self.url).await?).await?)
    }
}
