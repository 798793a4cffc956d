//! HTTP client for the CA and for route checks: one request per connection.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HOST, USER_AGENT};
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt as _, Limited};
use instant_acme::{AccountBuilder, BodyWrapper, BytesResponse, HttpClient};
use parking_lot::Mutex;
use quorate_host::Io;
use quorate_net_util::{http1, retry_after};
use quorate_objects::acme::Settings;
use quorate_registry::Registry;
use quorate_registry::remote::{Destination, Target};
use serde_json::Value;

use super::now;
use super::weekly::WEEK;

const CA_TIMEOUT: Duration = Duration::from_secs(15);
/// Several times the size of a certificate chain with the most hosts that an Ingress may have.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;

pub(super) type Body = BodyWrapper<Bytes>;

/// Why a request got no response, or not the expected one.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("the API server has not started")]
    NotStarted,
    #[error("{0}")]
    Send(Box<dyn Error + Send + Sync>),
    #[error("failed to read the response: {0}")]
    Read(Box<dyn Error + Send + Sync>),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("it redirects, but not to the same URL on port 443")]
    Redirect,
    #[error("it responds with {0}")]
    Status(http::StatusCode),
    #[error("another server responds")]
    OtherServer,
}

/// Opens a TLS connection with the master's client for webhooks.
pub(super) async fn connect_tls(
    registry: &Registry,
    target: &Target,
) -> Result<Box<dyn Io>, HttpError> {
    let remote = registry.remote().ok_or(HttpError::NotStarted)?;
    remote.connect_tls(target).await.map_err(|it| HttpError::Send(it.into()))
}

/// Sends a request and reads the whole response. The caller applies the timeout.
pub(super) async fn exchange(
    stream: Box<dyn Io>,
    request: Request<Body>,
) -> Result<Response<Bytes>, HttpError> {
    let mut sender = http1::connect(stream).await.map_err(|it| HttpError::Send(it.into()))?;
    let response = sender.send_request(request).await.map_err(|it| HttpError::Send(it.into()))?;
    let (parts, body) = response.into_parts();
    match Limited::new(body, MAX_RESPONSE_BYTES).collect().await {
        Ok(body) => Ok(Response::from_parts(parts, body.to_bytes())),
        Err(error) => Err(HttpError::Read(error)),
    }
}

/// Gives a problem the status of its response. The field is optional, and step-ca and Google omit it.
fn with_status(body: Bytes, status: http::StatusCode) -> Bytes {
    if status.as_u16() < 400 {
        return body;
    }
    let Ok(Value::Object(mut problem)) = serde_json::from_slice(&body) else { return body };
    problem.insert("status".to_owned(), status.as_u16().into());
    Value::Object(problem).to_string().into()
}

#[derive(Clone)]
pub(super) struct CaClient {
    registry: Registry,
    ca_bundle: Arc<str>,
    /// Shared with the clone in the ACME client, whose errors have no headers.
    retry_after: Arc<Mutex<Option<i64>>>,
}

impl CaClient {
    pub fn new(registry: &Registry, settings: &Settings) -> Self {
        let ca_bundle = settings.ca_bundle.as_str().into();
        Self { registry: registry.clone(), ca_bundle, retry_after: Arc::default() }
    }

    /// The entry point of the ACME client.
    pub fn builder(&self) -> AccountBuilder {
        instant_acme::Account::builder_with_http(Box::new(self.clone()))
    }

    /// The seconds that the CA's last response has asked to wait.
    pub fn retry_after(&self) -> Option<i64> {
        *self.retry_after.lock()
    }

    /// Fetches a resource that needs no account.
    pub async fn get_json(&self, url: &str) -> Result<Value, HttpError> {
        let request = Request::get(url).header(USER_AGENT, "quorate").body(Body::default());
        let response = self.call(request.map_err(|it| HttpError::Send(it.into()))?).await?;
        if !response.status().is_success() {
            return Err(HttpError::Status(response.status()));
        }
        serde_json::from_slice(response.body()).map_err(|it| HttpError::Read(it.into()))
    }

    async fn call(&self, request: Request<Body>) -> Result<Response<Bytes>, HttpError> {
        let response = tokio::time::timeout(CA_TIMEOUT, self.send(request)).await;
        let response = response.unwrap_or(Err(HttpError::Timeout(CA_TIMEOUT)));
        let headers = response.as_ref().ok().map(Response::headers);
        *self.retry_after.lock() = headers.and_then(|headers| retry_after(headers, now(), WEEK));
        response
    }

    async fn send(&self, mut request: Request<Body>) -> Result<Response<Bytes>, HttpError> {
        let uri = request.uri().clone();
        let target = Target {
            destination: Destination::Url(uri.to_string()),
            ca_bundle: self.ca_bundle.as_bytes().to_vec(),
            insecure_skip_verify: false,
        };
        let stream = connect_tls(&self.registry, &target).await?;
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        let host = HeaderValue::from_str(authority).map_err(|it| HttpError::Send(it.into()))?;
        request.headers_mut().insert(HOST, host);
        *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        exchange(stream, request).await
    }
}

impl HttpClient for CaClient {
    fn request(
        &self,
        request: Request<Body>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            match client.call(request).await {
                Ok(response) => {
                    let (parts, body) = response.into_parts();
                    let body = with_status(body, parts.status);
                    Ok(BytesResponse { parts, body: Box::new(body) })
                }
                Err(error) => Err(instant_acme::Error::Other(error.into())),
            }
        })
    }
}
