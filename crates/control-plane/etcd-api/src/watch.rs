//! gRPC service `etcdserverpb.Watch`: many watches multiplexed on one stream.
//!
//! The response stream is pull-based: it fetches events only when the connection asks for a
//! response. A client that stops reading stalls only its own stream, and unsent events stay in the
//! store's history.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcd::etcdserverpb::watch_server::Watch;
use quorate_registry::LeaderLossSignal;
use quorate_store::{
    EncodedEvent, KeyRange, Notifier, Revision, StoreError, WatchBatch, WatchRequest, Watcher,
};
use tokio::sync::watch::Receiver;
use tokio::time::Interval;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::access::EtcdCaller;
use crate::convert::{signed, unsigned};
use crate::{Etcd, error};

/// Responses prepared ahead of the connection; slightly more if one batch yields several.
const MAX_BUFFERED_RESPONSES: usize = 64;
/// Size at which a response is split: at the next revision boundary, or within a revision if the
/// client accepts fragments. Many clients accept at most 4 MiB. Also limits the bytes buffered
/// ahead of the connection.
const RESPONSE_BYTES: usize = 1 << 20;
/// Maximum number of watches per stream.
const MAX_WATCHES: usize = 10_000;
/// The watch ID in responses that belong to no watch: progress responses and rejected creates.
const NO_WATCH: i64 = -1;

type Inbound = Result<pb::WatchRequest, Status>;
type Responses = Pin<Box<dyn Stream<Item = Result<pb::WatchResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Watch for Etcd {
    type WatchStream = Responses;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Responses>, Status> {
        // An invalid token is reported per watch instead of failing the stream, which makes clients
        // re-authenticate.
        if let Err(refused) = self.guard(&request).await
            && refused.code() != Code::Unauthenticated
        {
            return Err(refused);
        }
        let leader_loss = self.leader_loss(request.metadata()).await?;
        let caller = EtcdCaller::of(&request);
        Ok(Response::new(self.watch_stream(caller, leader_loss, request.into_inner())))
    }
}

impl Etcd {
    /// Builds the response stream. The caller's permissions are rechecked for each watch that it
    /// creates.
    pub(crate) fn watch_stream(
        &self,
        caller: EtcdCaller,
        leader_loss: LeaderLossSignal,
        inbound: impl Stream<Item = Inbound> + Send + Unpin + 'static,
    ) -> Responses {
        let mut notify = tokio::time::interval(self.options.progress_notify);
        notify.reset();
        let session = Session {
            applied: self.store.applied(),
            etcd: self.clone(),
            caller,
            leader_loss,
            inbound,
            asking: true,
            notify,
            out: VecDeque::new(),
            out_bytes: 0,
            last: None,
            watches: BTreeMap::new(),
            notifier: Arc::default(),
            due: BTreeSet::new(),
            pumped: 0,
            next_id: 0,
            progress_wanted: 0,
            round_is_over: false,
        };
        Box::pin(futures::stream::unfold(session, |mut session| async move {
            let response = session.next().await?;
            Some((response, session))
        }))
    }
}

/// The state of one watch stream.
struct Session<I> {
    etcd: Etcd,
    caller: EtcdCaller,
    leader_loss: LeaderLossSignal,
    inbound: I,
    /// False once the client has half-closed the stream. Its existing watches keep delivering
    /// events.
    asking: bool,
    applied: Receiver<Revision>,
    notify: Interval,
    /// Responses waiting to be sent. `out_bytes` is the approximate size of their events.
    out: VecDeque<pb::WatchResponse>,
    out_bytes: usize,
    /// If set, the stream ends this way once `out` is drained.
    last: Option<StreamEnd>,
    watches: BTreeMap<i64, ActiveWatch>,
    /// Collects the IDs of watches that may have new events.
    notifier: Arc<Notifier>,
    /// Watches that need polling. `pumped` is the one polled last, the round-robin cursor.
    due: BTreeSet<i64>,
    pumped: i64,
    next_id: i64,
    /// Number of unanswered progress requests.
    progress_wanted: usize,
    /// Whether periodic progress notifications are due.
    round_is_over: bool,
}

enum StreamEnd {
    /// Ends without a status: the client is gone, or there is nothing left to send.
    Done,
    Status(Status),
}

struct ActiveWatch {
    watcher: Watcher,
    fragment: bool,
    progress_notify: bool,
    start_revision: u64,
    /// Whether no event was sent since the last round of progress notifications.
    quiet: bool,
}

impl ActiveWatch {
    /// Whether the client has seen more than this master, for example on another one. As in etcd, it
    /// then gets no progress: it would resume from that older revision, and see events twice.
    fn is_ahead(&self) -> bool {
        self.watcher.progress() + 1 < self.start_revision
    }
}

impl<I: Stream<Item = Inbound> + Send + Unpin> Session<I> {
    async fn next(&mut self) -> Option<Result<pb::WatchResponse, Status>> {
        loop {
            if let Some(response) = self.out.pop_front() {
                return Some(Ok(response));
            }
            match &self.last {
                Some(StreamEnd::Done) => return None,
                Some(StreamEnd::Status(status)) => {
                    let status = status.clone();
                    self.last = Some(StreamEnd::Done);
                    return Some(Err(status));
                }
                None => self.step().await,
            }
        }
    }

    /// Runs one iteration of the event loop: polls the due watches, handles input, and waits if
    /// idle.
    async fn step(&mut self) {
        self.out_bytes = 0;
        self.due.extend(self.notifier.take().into_iter().map(u64::cast_signed));
        let now = *self.applied.borrow();
        self.pump(now);
        let more = !self.due.is_empty();
        if !more {
            self.answer_progress();
            if std::mem::take(&mut self.round_is_over) {
                self.notify_progress();
            }
            if !self.asking && self.watches.is_empty() {
                self.last = Some(StreamEnd::Done);
                return;
            }
        }
        let idle = !more && self.out.is_empty() && self.last.is_none();
        tokio::select! {
            biased;
            () = self.etcd.cancel.cancelled() => self.end(error::stopped()),
            () = self.leader_loss.lost() => self.end(error::no_leader()),
            request = self.inbound.next(), if self.asking => match request {
                Some(Ok(request)) => self.request(request),
                None => self.asking = false,
                // The stream is broken, so no status can be delivered.
                Some(Err(_)) => self.last = Some(StreamEnd::Done),
            },
            _ = self.notify.tick() => {
                self.round_is_over = true;
                self.look_at_all();
            }
            () = self.notifier.notified(), if idle => {}
            // With work pending, continue at once. This yields only when the task's Tokio budget is
            // used up.
            () = tokio::task::consume_budget(), if !idle => {}
        }
    }

    /// Polls one batch from each due watch until the output buffer is full. Watches that are still
    /// behind revision `now` stay due.
    fn pump(&mut self, now: Revision) {
        let mut again = Vec::new();
        let header = self.etcd.header(now);
        while self.out.len() < MAX_BUFFERED_RESPONSES
            && self.out_bytes < RESPONSE_BYTES
            && let Some(id) = self.next_due()
        {
            let Some(watched) = self.watches.get_mut(&id) else { continue };
            match watched.watcher.try_next_encoded() {
                Ok(None) => {}
                Ok(Some(batch)) => {
                    if batch.revision < now {
                        again.push(id);
                    }
                    let revision = signed(batch.revision.max(now));
                    let header = header.map(|header| pb::ResponseHeader { revision, ..header });
                    watched.quiet &= batch.events.is_empty();
                    self.out_bytes += watched.respond(header, id, batch, &mut self.out);
                }
                Err(error) => self.watch_ended(id, error),
            }
        }
        self.due.extend(again);
    }

    /// Picks the next due watch round-robin, so that none starves under sustained load.
    fn next_due(&mut self) -> Option<i64> {
        let later = (Bound::Excluded(self.pumped), Bound::Unbounded);
        let id = self.due.range(later).next().or_else(|| self.due.first()).copied()?;
        self.due.remove(&id);
        self.pumped = id;
        Some(id)
    }

    /// Marks every watch as due. A watch must be polled before its progress is reported.
    fn look_at_all(&mut self) {
        self.due.extend(self.watches.keys());
    }

    fn watch_ended(&mut self, id: i64, error: StoreError) {
        match error {
            StoreError::Compacted(revision) => {
                self.watches.remove(&id);
                let compact_revision = signed(revision);
                self.send(pb::WatchResponse { compact_revision, ..self.canceled(id, "") });
            }
            StoreError::Unavailable { .. } => self.end(error::stopped()),
            other => self.end(error::store_status(other)),
        }
    }

    fn request(&mut self, request: pb::WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create),
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => {
                self.progress_wanted += 1;
                self.look_at_all();
            }
            None => {}
        }
    }

    fn cancel(&mut self, id: i64) {
        if self.watches.remove(&id).is_some() {
            self.send(self.canceled(id, ""));
        }
    }

    fn create(&mut self, r: pb::WatchCreateRequest) {
        // Rejections use `NO_WATCH`. Clients would read any other ID as the cancellation of that
        // watch.
        let refuse = |session: &Self, reason: &str| pb::WatchResponse {
            created: true,
            ..session.canceled(NO_WATCH, reason)
        };
        let range = range(r.key, r.range_end);
        let range = match self.etcd.guard_for(&self.caller).and_then(|guard| guard.read(range)) {
            Ok(range) => range,
            Err(status) => {
                // etcd sends the reason formatted as a Go gRPC error, and clients compare the text.
                let (code, text) = (status.code(), status.message());
                let text = format!("rpc error: code = {code:?} desc = {text}");
                return self.send(refuse(self, &text));
            }
        };
        if range.end.as_ref() <= range.key.as_ref() && !range.is_single() && !range.is_unbounded() {
            return self.send(refuse(self, "mvcc: watcher range is empty"));
        }
        if self.watches.contains_key(&r.watch_id) && r.watch_id != 0 {
            let text = "mvcc: duplicate watch ID provided on the WatchStream";
            return self.send(refuse(self, text));
        }
        if self.watches.len() >= MAX_WATCHES {
            let text = "etcdserver: too many watches on one stream";
            return self.send(refuse(self, text));
        }
        let id = if r.watch_id == 0 { self.free_id() } else { r.watch_id };
        let filters = |kind: pb::watch_create_request::FilterType| r.filters.contains(&kind.into());
        let request = WatchRequest {
            range,
            start_revision: unsigned(r.start_revision),
            prev_kv: r.prev_kv,
            no_put: filters(pb::watch_create_request::FilterType::Noput),
            no_delete: filters(pb::watch_create_request::FilterType::Nodelete),
        };
        let watcher = self.etcd.store.watch(request);
        self.send(pb::WatchResponse { created: true, ..self.response(id) });
        match watcher {
            Ok(mut watcher) => {
                watcher.notify_on(&self.notifier, id.cast_unsigned());
                self.due.insert(id);
                let watched = ActiveWatch {
                    watcher,
                    start_revision: unsigned(r.start_revision),
                    fragment: r.fragment,
                    progress_notify: r.progress_notify,
                    quiet: true,
                };
                self.watches.insert(id, watched);
            }
            Err(error @ StoreError::Compacted(_)) => self.watch_ended(id, error),
            Err(other) => {
                let reason = error::store_status(other).message().to_owned();
                self.send(self.canceled(id, &reason));
            }
        }
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Answers progress requests with the slowest watch's revision, so that no undelivered event is
    /// at or before the reported revision.
    fn answer_progress(&mut self) {
        if self.progress_wanted > 0 && self.watches.values().any(ActiveWatch::is_ahead) {
            self.progress_wanted = 0;
        }
        while self.progress_wanted > 0 {
            let slowest = self.watches.values().map(|watched| watched.watcher.progress()).min();
            let mut response = self.response(NO_WATCH);
            if let Some(revision) = slowest {
                response.header = self.etcd.header(revision);
            }
            self.send(response);
            self.progress_wanted -= 1;
        }
    }

    /// Sends a progress notification to each watch that requested them and had no events in the
    /// last interval.
    fn notify_progress(&mut self) {
        for (id, watched) in &mut self.watches {
            if watched.progress_notify && watched.quiet && !watched.is_ahead() {
                let header = self.etcd.header(watched.watcher.progress());
                let response = pb::WatchResponse { header, watch_id: *id, ..Default::default() };
                self.out.push_back(response);
            }
            watched.quiet = true;
        }
    }

    fn response(&self, watch_id: i64) -> pb::WatchResponse {
        pb::WatchResponse { header: self.etcd.header_now(), watch_id, ..Default::default() }
    }

    fn canceled(&self, watch_id: i64, reason: &str) -> pb::WatchResponse {
        pb::WatchResponse {
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..self.response(watch_id)
        }
    }

    fn send(&mut self, response: pb::WatchResponse) {
        self.out.push_back(response);
    }

    /// Ends the stream with `status` after the buffered responses.
    fn end(&mut self, status: Status) {
        self.last = Some(StreamEnd::Status(status));
    }
}

/// An empty key means the start of the keyspace.
fn range(key: Bytes, end: Bytes) -> KeyRange {
    KeyRange { key: if key.is_empty() { Bytes::from_static(&[0]) } else { key }, end }
}

impl ActiveWatch {
    /// Appends a batch as responses split at [`RESPONSE_BYTES`], and returns their approximate size
    /// in bytes. Every fragment of a revision except the last has `fragment` set.
    fn respond(
        &self,
        header: Option<pb::ResponseHeader>,
        id: i64,
        batch: WatchBatch<EncodedEvent>,
        responses: &mut VecDeque<pb::WatchResponse>,
    ) -> usize {
        let (mut size, mut all, mut last) = (usize::MAX, 0, 0);
        for EncodedEvent { revision, bytes } in batch.events {
            let full = size >= RESPONSE_BYTES;
            if full && (revision != last || self.fragment) {
                if let Some(before) = responses.back_mut().filter(|_| revision == last) {
                    before.fragment = true;
                }
                responses.push_back(pb::WatchResponse {
                    header,
                    watch_id: id,
                    ..Default::default()
                });
                size = 0;
            }
            size += bytes.len();
            all += bytes.len();
            last = revision;
            if let Some(response) = responses.back_mut() {
                response.events.push(bytes);
            }
        }
        all
    }
}

#[cfg(test)]
#[path = "watch_test.rs"]
mod tests;
