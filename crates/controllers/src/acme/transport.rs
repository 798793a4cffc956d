//! HTTP client for the CA and for route checks: one request per connection.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt as _, Limited};
use instant_acme::{AccountBuilder, BodyWrapper, BytesResponse, HttpClient};
use quorate_host::Io;
use quorate_net_util::http1;
use quorate_objects::acme::Settings;
use quorate_registry::Registry;
use quorate_registry::remote::{Destination, Target};

const CA_TIMEOUT: Duration = Duration::from_secs(15);
/// Several times the size of a certificate chain with the most hosts that an Ingress may have.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;

pub(super) type Body = BodyWrapper<Bytes>;

/// The entry point of the ACME client, for the CA of `settings`.
pub(super) fn client(registry: &Registry, settings: &Settings) -> AccountBuilder {
    let ca = CaClient { registry: registry.clone(), ca_bundle: settings.ca_bundle.as_str().into() };
    instant_acme::Account::builder_with_http(Box::new(ca))
}

/// Opens a TLS connection with the master's client for webhooks.
pub(super) async fn connect_tls(
    registry: &Registry,
    target: &Target,
) -> Result<Box<dyn Io>, String> {
    let remote = registry.remote().ok_or("the API server has not started")?;
    remote.connect_tls(target).await
}

/// Sends a request and reads the whole response. The caller applies the timeout.
pub(super) async fn exchange(
    stream: Box<dyn Io>,
    request: Request<Body>,
) -> Result<Response<Bytes>, String> {
    let mut sender = http1::connect(stream).await.map_err(|error| error.to_string())?;
    let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
    let (parts, body) = response.into_parts();
    match Limited::new(body, MAX_RESPONSE_BYTES).collect().await {
        Ok(body) => Ok(Response::from_parts(parts, body.to_bytes())),
        Err(error) => Err(format!("failed to read the response: {error}")),
    }
}

#[derive(Clone)]
struct CaClient {
    registry: Registry,
    ca_bundle: Arc<str>,
}

impl CaClient {
    async fn send(&self, mut request: Request<Body>) -> Result<Response<Bytes>, String> {
        let uri = request.uri().clone();
        let target = Target {
            destination: Destination::Url(uri.to_string()),
            ca_bundle: self.ca_bundle.as_bytes().to_vec(),
            insecure_skip_verify: false,
        };
        let stream = connect_tls(&self.registry, &target).await?;
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        let host = HeaderValue::from_str(authority).map_err(|error| error.to_string())?;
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
            let response = tokio::time::timeout(CA_TIMEOUT, client.send(request)).await;
            match response.unwrap_or_else(|_| Err(format!("no response within {CA_TIMEOUT:?}"))) {
                Ok(response) => {
                    let (parts, body) = response.into_parts();
                    Ok(BytesResponse { parts, body: Box::new(body) })
                }
                Err(error) => Err(instant_acme::Error::Other(error.into())),
            }
        })
    }
}
