//! HTTP delivery. No error contains any part of a URL or of a response's body, which may echo it.

use std::time::Duration;

use http::header::{CONNECTION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{Request, StatusCode, Uri};
use k8s_openapi::api::core::v1::Secret;
use quorate_health::receivers::{self, Format, InvalidReceiver, Receiver, Receivers};
use quorate_host::{Io, Stream};
use quorate_net_util::http1;
use quorate_objects::{kinds, time};
use quorate_proto::v1;
use quorate_registry::Registry;
use quorate_registry::remote::{Destination, Target};
use tokio_util::either::Either;

use super::message::{Message, State};

const TIMEOUT: Duration = Duration::from_secs(10);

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
    #[error("it responded with {0}")]
    Status(StatusCode),
    #[error("no response within {TIMEOUT:?}")]
    Timeout,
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
        let response = Box::pin(http1::response_head(stream, request)).await;
        let status = response.map_err(|_| DeliveryError::Response)?.status();
        if status.is_success() { Ok(()) } else { Err(DeliveryError::Status(status)) }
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

fn authority(uri: &Uri) -> &str {
    uri.authority().map_or("", |authority| authority.as_str())
}
