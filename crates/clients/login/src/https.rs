//! HTTPS requests to a provider, one per connection. It follows no redirect.

use std::error::Error;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, CONTENT_TYPE, HOST, USER_AGENT};
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Limited};
use quorate_net_util::http1;
use quorate_oidc::https_url;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::{LoginError, Result};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// Debian's, Red Hat's, SUSE's and that of macOS, whose keychain the client is not linked against.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

type Failure = Box<dyn Error + Send + Sync>;

/// A POST of `form`, or else a GET. `ca` replaces the system's CAs.
pub(crate) async fn send(
    url: &str,
    ca: Option<&str>,
    form: Option<String>,
) -> Result<Response<Vec<u8>>> {
    let problem = match timeout(TIMEOUT, Box::pin(exchange(url, ca, form))).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {TIMEOUT:?}"),
    };
    Err(LoginError::Provider { url: url.escape_debug().to_string(), problem })
}

async fn exchange(
    url: &str,
    ca: Option<&str>,
    form: Option<String>,
) -> Result<Response<Vec<u8>>, Failure> {
    let uri = https_url(url).ok_or("not an https:// URL")?;
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let (connector, name) = (connector(ca)?, ServerName::try_from(host.to_owned())?);
    let stream = TcpStream::connect((host, uri.port_u16().unwrap_or(443))).await?;
    let stream = connector.connect(name, stream).await;
    let stream = stream.map_err(|error| format!("{error}; a private CA needs --issuer-ca"))?;
    let request = Request::builder()
        .method(if form.is_some() { Method::POST } else { Method::GET })
        .uri(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, uri.authority().map_or("", |authority| authority.as_str()))
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(USER_AGENT, "quorate")
        .body(form.unwrap_or_default())?;
    let (mut sender, _guard) = http1::connect_until(stream, pending()).await?;
    let (parts, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
    Ok(Response::from_parts(parts, body.to_bytes().to_vec()))
}

fn connector(ca: Option<&str>) -> Result<TlsConnector, Failure> {
    let system = || SYSTEM_BUNDLES.iter().find_map(|path| std::fs::read(path).ok());
    let pem = ca.map(|text| text.as_bytes().to_vec()).or_else(system).unwrap_or_default();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).map_while(Result::ok));
    if roots.is_empty() {
        return Err("found no CA certificates; name a PEM file with --issuer-ca".into());
    }
    let config = ClientConfig::builder_with_provider(Arc::new(quorate_net_util::crypto_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}
