//! HTTP delivery. No error contains any part of a URL or of a response's body, which may echo it.

use std::future::pending;
use std::time::Duration;

use http::header::{CONNECTION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Limited};
use k8s_openapi::api::core::v1::Secret;
use quorate_health::receivers::{self, Format, InvalidReceiver, Receiver, Receivers};
use quorate_host::{Io, Stream};
use quorate_net_util::{http1, retry_after};
use quorate_objects::{kinds, time};
use quorate_proto::v1;
use quorate_registry::Registry;
use quorate_registry::remote::{Destination, Target};
use tokio_util::either::Either;

use super::message::{Message, State};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RETRY_AFTER_SECONDS: i64 = 3600;
/// A response's body that is slower or longer is none of those that mean a failure.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_BODY_BYTES: usize = 64;

type Connection = Either<Stream, Box<dyn Io>>;

#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error(transparent)]
    Invalid(#[from] InvalidReceiver),
    #[error("failed to connect: {0}")]
    Connect(std::io::Error),
    #[error("failed to open a TLS connection; check its host, its port and the firewall")]
    Tls,
    #[error("its certificate is not valid for its host, or not trusted by the master's machine")]
    Certificate,
    #[error("it closed the connection without a valid HTTP response")]
    Response,
    #[error("it responded with {status}")]
    Status { status: StatusCode, retry_after: Duration },
    #[error("it ignored the heartbeat, because {0}")]
    Ignored(&'static str),
    #[error("no response within {TIMEOUT:?}")]
    Timeout,
}

impl DeliveryError {
    /// Whether the receiver may have objected to the message, rather than being busy or away.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Status { status, .. } if !matches!(status.as_u16(), 408 | 429 | 502..=504))
    }
}

/// Sends messages in the name of a cluster.
#[derive(Clone)]
pub struct Sender {
    pub registry: Registry,
    pub cluster_id: String,
}

impl Sender {
    /// Sends a test to the receiver `name`, or to all if that is empty.
    pub async fn test(&self, name: &str) -> Vec<v1::TestedReceiver> {
        let message = &Message::new(State::Test, time::timestamp().to_string(), Vec::new());
        let mut tests = Vec::new();
        for (own, receiver) in self.receivers() {
            if name.is_empty() || own == name {
                tests.push(async move {
                    let error = match receiver {
                        Ok(receiver) => self.send(&receiver, message).await.err(),
                        Err(invalid) => Some(DeliveryError::Invalid(invalid)),
                    };
                    let error = error.map(|error| error.to_string()).unwrap_or_default();
                    v1::TestedReceiver { name: own, error }
                });
            }
        }
        futures::future::join_all(tests).await
    }

    /// From the cache, so that it needs no quorum.
    pub(super) fn receivers(&self) -> Receivers {
        let (namespace, name) = receivers::SECRET;
        let object = self.registry.cache().get(&kinds::SECRET, namespace, name);
        let Some(object) = object.filter(|it| !it.is_deleting()) else { return Receivers::new() };
        match object.typed::<Secret>() {
            Ok(secret) => receivers::read(&secret),
            Err(_) => Receivers::from([(name.to_owned(), Err(InvalidReceiver::Malformed))]),
        }
    }

    pub(super) async fn send(&self, to: &Receiver, message: &Message) -> Result<(), DeliveryError> {
        let sent = tokio::time::timeout(TIMEOUT, Box::pin(self.post(to, message))).await;
        sent.unwrap_or(Err(DeliveryError::Timeout))
    }

    async fn post(&self, to: &Receiver, message: &Message) -> Result<(), DeliveryError> {
        let uri = to.validate()?;
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let request = Request::post(format!("{}{query}", uri.path()))
            .header(HOST, authority(&uri))
            .header(USER_AGENT, "quorate")
            .header(CONNECTION, "close");
        let request = if to.format == Format::Ntfy {
            let priority = if message.state == State::Firing { "high" } else { "default" };
            request.header(CONTENT_TYPE, "text/plain; charset=utf-8").header("x-priority", priority)
        } else {
            request.header(CONTENT_TYPE, "application/json")
        };
        let body = message.body(to.format, &self.cluster_id);
        let request = request.body(body).map_err(|_| InvalidReceiver::Url)?;
        let stream = self.connect(&uri).await?;
        let connected = http1::connect_until(stream, pending()).await;
        let (mut sender, _guard) = connected.map_err(|_| DeliveryError::Response)?;
        let response = sender.send_request(request).await.map_err(|_| DeliveryError::Response)?;
        let status = response.status();
        if !status.is_success() {
            let now = time::timestamp().as_second();
            let seconds = retry_after(response.headers(), now, MAX_RETRY_AFTER_SECONDS);
            let retry_after = Duration::from_secs(seconds.unwrap_or(0).unsigned_abs());
            return Err(DeliveryError::Status { status, retry_after });
        }
        if to.format == Format::Heartbeat {
            let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect();
            if let Ok(Ok(body)) = tokio::time::timeout(BODY_TIMEOUT, body).await {
                return check_heartbeat(&body.to_bytes());
            }
        }
        Ok(())
    }

    async fn connect(&self, uri: &Uri) -> Result<Connection, DeliveryError> {
        if uri.scheme_str() == Some("http") {
            let (host, port) = (uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(80));
            return Stream::connect(host, port)
                .await
                .map(Either::Left)
                .map_err(DeliveryError::Connect);
        }
        let destination = Destination::Url(format!("https://{}/", authority(uri)));
        let target = Target { destination, ca_bundle: Vec::new(), insecure_skip_verify: false };
        let remote = self.registry.remote().ok_or(DeliveryError::Tls)?;
        match remote.connect_tls(&target).await {
            Ok(stream) => Ok(Either::Right(stream)),
            Err(error) if error.contains("certificate") => Err(DeliveryError::Certificate),
            Err(_) => Err(DeliveryError::Tls),
        }
    }
}

/// healthchecks.io responds with 200 even to a request that it does not record.
fn check_heartbeat(body: &[u8]) -> Result<(), DeliveryError> {
    match body.trim_ascii() {
        b"OK (not found)" => Err(DeliveryError::Ignored("it has no check at this URL")),
        b"OK (rate limited)" => Err(DeliveryError::Ignored("it gets too many; raise --after")),
        _ => Ok(()),
    }
}

fn authority(uri: &Uri) -> &str {
    uri.authority().map_or("", |authority| authority.as_str())
}
