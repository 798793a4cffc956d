//! Minimal etcd v3 client. It is used against both Quorate and etcd, so that differences between
//! clients do not affect measurements or checks.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_host::Dial as _;
use quorate_net_util::never_sent;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcd::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcd::mvccpb;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Status, Streaming};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of a hash request, for which the server reads its whole history.
const HASH_TIMEOUT: Duration = Duration::from_secs(10);

/// What a server says of a revision that it has forgotten.
pub const COMPACTED: &str = "required revision has been compacted";

/// The outcome of an etcd request.
#[derive(Clone, Debug, PartialEq)]
pub enum CallOutcome<T> {
    Done(T),
    /// Certainly not carried out.
    Refused(String),
    /// Nobody knows.
    Unknown(String),
}

impl<T> CallOutcome<T> {
    fn map<U>(self, change: impl FnOnce(T) -> U) -> CallOutcome<U> {
        match self {
            Self::Done(answer) => CallOutcome::Done(change(answer)),
            Self::Refused(text) => CallOutcome::Refused(text),
            Self::Unknown(text) => CallOutcome::Unknown(text),
        }
    }
}

/// A client that holds all endpoints, stays with one as long as it answers, and never sends a
/// write twice.
#[derive(Clone, Debug)]
pub struct Etcd {
    /// Shared by all clones.
    channels: watch::Sender<Vec<Channel>>,
    current: usize,
    request_timeout: Duration,
}

impl Etcd {
    /// A client of these URLs that begins with the `first`-th, and waits for an answer for
    /// `request_timeout` at most.
    pub fn new(
        urls: &[String],
        tls: Option<&ClientTlsConfig>,
        first: usize,
        request_timeout: Duration,
    ) -> Result<Self> {
        let channels = watch::Sender::new(connect_all(urls, tls)?);
        Ok(Self { channels, current: first % urls.len(), request_timeout })
    }

    /// Makes later requests of this client and its clones use new connections, for new certificates.
    pub fn reconnect(&self, urls: &[String], tls: Option<&ClientTlsConfig>) -> Result<()> {
        self.channels.send_replace(connect_all(urls, tls)?);
        Ok(())
    }

    fn endpoints(&self) -> usize {
        self.channels.borrow().len()
    }

    fn channel(&self) -> Channel {
        let channels = self.channels.borrow();
        channels[self.current % channels.len()].clone()
    }

    /// Turns to the next endpoint.
    pub fn move_on(&mut self) {
        self.current = (self.current + 1) % self.endpoints();
    }

    async fn ended<T>(
        &mut self,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> CallOutcome<T> {
        let failure = match timeout(self.request_timeout, call).await {
            Ok(Ok(response)) => return CallOutcome::Done(response.into_inner()),
            Ok(Err(status)) if certainly_refused(&status) => CallOutcome::Refused(cause(&status)),
            Ok(Err(status)) => CallOutcome::Unknown(cause(&status)),
            Err(_) => CallOutcome::Unknown("request timed out".to_owned()),
        };
        self.move_on();
        failure
    }

    /// Writes one key; answers with the revision. What was certainly not carried out is sent to
    /// the other endpoints in turn, as every client with several endpoints does.
    pub async fn put(&mut self, key: &str, value: &str) -> CallOutcome<i64> {
        let mut ended = self.put_once(key, value).await;
        for _ in 1..self.endpoints() {
            if !matches!(ended, CallOutcome::Refused(_)) {
                break;
            }
            ended = self.put_once(key, value).await;
        }
        ended
    }

    async fn put_once(&mut self, key: &str, value: &str) -> CallOutcome<i64> {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..pb::PutRequest::default()
        };
        let mut kv = KvClient::new(self.channel());
        self.ended(kv.put(request)).await.map(|put| put.header.unwrap_or_default().revision)
    }

    pub async fn txn(&mut self, request: pb::TxnRequest) -> CallOutcome<pb::TxnResponse> {
        let mut kv = KvClient::new(self.channel());
        self.ended(async { kv.txn(request).await }).await
    }

    /// All keys without their values, at a revision; 0 is the present one.
    pub async fn all_keys(&mut self, revision: i64) -> CallOutcome<pb::RangeResponse> {
        let (key, range_end) = (vec![0].into(), vec![0].into());
        let request =
            pb::RangeRequest { key, range_end, revision, keys_only: true, ..Default::default() };
        let mut kv = KvClient::new(self.channel());
        self.ended(async { kv.range(request).await }).await
    }

    /// Has all that is before a revision forgotten.
    pub async fn compact(&mut self, revision: i64) -> CallOutcome<pb::CompactionResponse> {
        let request = pb::CompactionRequest { revision, physical: false };
        let mut kv = KvClient::new(self.channel());
        self.ended(async { kv.compact(request).await }).await
    }

    /// Makes a lease of so many seconds; answers with its id and the seconds that it got.
    pub async fn lease_grant(&mut self, ttl: i64) -> CallOutcome<(i64, i64)> {
        let mut leases = LeaseClient::new(self.channel());
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        self.ended(leases.lease_grant(request)).await.map(|lease| (lease.id, lease.ttl))
    }

    /// Renews a lease once; answers whether it was still there.
    pub async fn lease_keep_alive(&mut self, id: i64) -> CallOutcome<bool> {
        let mut leases = LeaseClient::new(self.channel());
        // The answer comes before the stream ends.
        let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
        let renewed = self.ended(async {
            let mut answers = leases.lease_keep_alive(request).await?.into_inner();
            Ok(tonic::Response::new(answers.message().await?))
        });
        renewed.await.map(|answer| answer.is_some_and(|lease| lease.ttl > 0))
    }

    /// Ends a lease, and with it its keys.
    pub async fn lease_revoke(&mut self, id: i64) -> CallOutcome<()> {
        let mut leases = LeaseClient::new(self.channel());
        let request = pb::LeaseRevokeRequest { id };
        self.ended(leases.lease_revoke(request)).await.map(drop)
    }

    /// Number of keys with a prefix.
    pub async fn count(&mut self, prefix: &str) -> Result<i64> {
        let range = pb::RangeRequest {
            key: prefix.to_owned().into(),
            range_end: end_of(prefix).into(),
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let mut kv = KvClient::new(self.channel());
        match self.ended(async { kv.range(range).await }).await {
            CallOutcome::Done(response) => Ok(response.count),
            CallOutcome::Refused(text) | CallOutcome::Unknown(text) => {
                bail!("failed to count the keys under {prefix}: {text}")
            }
        }
    }

    /// Watches all keys with a prefix from now on, or from a revision on.
    ///
    /// # Errors
    /// When the endpoint does not answer in time; the client has moved on then.
    pub async fn watch(&mut self, prefix: &str, start_revision: i64) -> Result<WatchStream> {
        let opened = timeout(self.request_timeout, self.open_watch(prefix, start_revision)).await;
        let error = match opened {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error,
            Err(_) => anyhow::anyhow!("request timed out"),
        };
        self.move_on();
        Err(error)
    }

    async fn open_watch(&self, prefix: &str, start_revision: i64) -> Result<WatchStream> {
        let create = pb::WatchCreateRequest {
            key: prefix.to_owned().into(),
            range_end: end_of(prefix).into(),
            start_revision,
            prev_kv: true,
            progress_notify: true,
            ..pb::WatchCreateRequest::default()
        };
        let request = pb::WatchRequest {
            request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
        };
        let (requests, outgoing) = mpsc::channel(1);
        requests.send(request).await.context("the watch stream is closed")?;
        let mut watch = WatchClient::new(self.channel());
        let mut request = tonic::Request::new(ReceiverStream::new(outgoing));
        // Without this, a watch on a server that is cut off stays open and silent.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let incoming = watch.watch(request).await?.into_inner();
        let mut stream = WatchStream { requests, incoming };
        let created = stream.next().await?;
        ensure!(
            created.created && !created.canceled,
            "the server rejected the watch: {}",
            created.cancel_reason
        );
        Ok(stream)
    }

    /// What one endpoint says of the cluster: its own id and the leader's.
    pub async fn status(url: &str) -> Result<pb::StatusResponse> {
        let mut maintenance = MaintenanceClient::new(connect(url, None)?);
        let status = timeout(STATUS_TIMEOUT, maintenance.status(pb::StatusRequest {})).await??;
        Ok(status.into_inner())
    }

    /// A hash of all that one endpoint holds at a revision, 0 for its present one.
    ///
    /// # Errors
    /// When it does not answer in time, has not come so far, or has compacted the revision.
    pub async fn hash_kv(
        url: &str,
        tls: Option<&ClientTlsConfig>,
        revision: i64,
    ) -> Result<pb::HashKvResponse> {
        let mut maintenance = MaintenanceClient::new(connect(url, tls)?);
        let hash =
            timeout(HASH_TIMEOUT, maintenance.hash_kv(pb::HashKvRequest { revision })).await??;
        Ok(hash.into_inner())
    }
}

fn connect_all(urls: &[String], tls: Option<&ClientTlsConfig>) -> Result<Vec<Channel>> {
    ensure!(!urls.is_empty(), "no etcd endpoint given");
    urls.iter().map(|url| connect(url, tls)).collect()
}

fn connect(url: &str, tls: Option<&ClientTlsConfig>) -> Result<Channel> {
    let mut endpoint = Endpoint::from_shared(url.to_owned()).with_context(|| url.to_owned())?;
    if let Some(tls) = tls {
        endpoint = endpoint.tls_config(tls.clone())?;
    }
    Ok(endpoint.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true).dial_lazy())
}

/// What a server says, or what has happened to the connection.
fn cause(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text
}

/// Was the request never sent, or does the server say that it did nothing?
fn certainly_refused(status: &Status) -> bool {
    use Code::{FailedPrecondition, InvalidArgument, OutOfRange, ResourceExhausted};
    never_sent(status).is_some()
        || [InvalidArgument, ResourceExhausted, FailedPrecondition, OutOfRange]
            .contains(&status.code())
}

/// A watch that is open.
#[derive(Debug)]
pub struct WatchStream {
    /// Dropping it ends the stream.
    requests: mpsc::Sender<pb::WatchRequest>,
    incoming: Streaming<pb::WatchResponse>,
}

impl WatchStream {
    /// Asks how far the watch has come; the answer comes among the events. Does nothing when
    /// earlier requests are still on their way.
    pub fn ask_progress(&self) {
        let progress = pb::WatchProgressRequest {};
        let union = pb::watch_request::RequestUnion::ProgressRequest(progress);
        // A stream that is broken says so where its events are read.
        let _ = self.requests.try_send(pb::WatchRequest { request_union: Some(union) });
    }

    /// The next response.
    ///
    /// # Errors
    /// When the stream breaks or the server ends it.
    pub async fn next(&mut self) -> Result<pb::WatchResponse> {
        self.incoming.message().await?.context("the server closed the watch")
    }
}

/// The first key after all keys with a prefix, which ends with a character of ASCII.
#[must_use]
pub fn end_of(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

#[must_use]
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The kv of an event that sets a key.
#[must_use]
pub fn put_of(event: &mvccpb::Event) -> Option<&mvccpb::KeyValue> {
    event.kv.as_ref().filter(|_| event.r#type() == mvccpb::event::EventType::Put)
}
