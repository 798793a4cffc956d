//! Resumable watch ([`Watch`]): delivers changes in order, and fails over to another master without
//! losing or repeating events.

use std::collections::HashSet;
use std::time::Duration;

use quorate_net_util::Backoff;
use quorate_objects::Kind;
use quorate_proto::v1;
use quorate_proto::v1::objects_client::ObjectsClient;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Streaming};

use super::object::kind_ref;
use crate::error::{Attempt, Outcome, all_masters_failed, classify};
use crate::transport::call::jittered;
use crate::transport::pool::{HOST_UNREACHABLE, PROBE_AFTER};
use crate::transport::probe::Verdict;
use crate::{Client, ClientError, MAX_RESPONSE_BYTES, Object};

/// Masters send a bookmark at least every 10 s, so a stream that is idle this long is dead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a watch may be idle before it probes the master's host. Longer than for a call, because
/// usually nothing has changed.
const IDLE_PROBE_AFTER: Duration = Duration::from_secs(1);
/// How long a master may take to begin.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
const INITIAL_BACKOFF: Duration = Duration::from_millis(25);

/// What to watch.
#[derive(Clone, Debug)]
pub struct WatchOptions {
    /// Empty: all namespaces.
    pub namespace: String,
    /// `app=web`
    pub labels: String,
    /// `spec.nodeName=n1`
    pub fields: String,
    /// Changes strictly after this revision; 0: what is there comes first, as
    /// [`Event::Added`], ended by an [`Event::Bookmark`]. That read is linearizable.
    pub revision: u64,
    /// When no master answers for this long, the watch ends with an error.
    pub retry_timeout: Duration,
}

impl Default for WatchOptions {
    fn default() -> Self {
        Self {
            namespace: String::new(),
            labels: String::new(),
            fields: String::new(),
            revision: 0,
            retry_timeout: Duration::from_secs(30),
        }
    }
}

/// What happened.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The object is new, or begins to match the selector.
    Added(Object),
    /// It changed.
    Modified(Object),
    /// It was deleted, or no longer matches the selector; this is its last state.
    Deleted(Object),
    /// Everything up to this revision has been seen.
    Bookmark(u64),
}

/// A stream of changes. Moves to another master when one dies and resumes where it was: no
/// change is missed and none comes twice. Only when the master dies amid the initial objects there
/// is no place to resume at, and the watch ends with `Expired`.
pub struct Watch {
    client: Client,
    request: v1::WatchRequest,
    retry_timeout: Duration,
    stream: Option<Streaming<v1::WatchEvent>>,
    cursor: Cursor,
    /// Since when no master has answered, and what each said.
    failing: Option<Instant>,
    problems: Vec<Option<Attempt>>,
    next_master: usize,
    /// Masters that would have served, left once for those with a higher leader priority.
    skipped: Vec<usize>,
    /// The revision at which the last stream was lost.
    lost_at: Option<u64>,
    /// The one before was lost there too. Priorities are then ignored: a master that is cut off from
    /// the others still accepts watches, and may have the highest.
    is_stuck: bool,
    backoff: Backoff,
}

/// The watch's position in the revision history.
struct Cursor {
    /// Everything up to here has been seen.
    complete: u64,
    /// Some of this revision has been seen, namely of these objects (a transaction may change
    /// many objects at one revision, and the stream may break between them).
    partial: u64,
    /// A restore can delete an object and create another of its name, so the flag marks deletions.
    seen: HashSet<(String, String, String, bool)>,
    /// Are the initial objects still coming?
    initial: bool,
    /// Some of them have been handed out. Nobody would say if one of those were deleted before
    /// another master begins anew.
    begun: bool,
}

impl Client {
    /// Watches objects of a kind. Connects at the first [`Watch::next`].
    #[must_use]
    pub fn watch(&self, kind: &Kind, options: WatchOptions) -> Watch {
        let request = v1::WatchRequest {
            kind: Some(kind_ref(kind)),
            namespace: options.namespace,
            label_selector: options.labels,
            field_selector: options.fields,
            revision: options.revision,
            structured: false,
            linearizable: false,
        };
        let cursor = Cursor {
            complete: options.revision,
            partial: 0,
            seen: HashSet::new(),
            initial: options.revision == 0,
            begun: false,
        };
        Watch {
            next_master: self.pool.preferred(),
            skipped: Vec::new(),
            lost_at: None,
            is_stuck: false,
            problems: vec![None; self.pool.len()],
            client: self.clone(),
            request,
            retry_timeout: options.retry_timeout,
            stream: None,
            cursor,
            failing: None,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
        }
    }
}

impl Watch {
    /// Everything up to this revision has been seen; a new watch may begin here.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.cursor.complete
    }

    /// Waits for the next change. Cancel-safe.
    ///
    /// # Errors
    /// `Expired` ([`ClientError::is_gone`]) when the history from here is compacted, or the master
    /// has gone amid the initial objects: list again, and take what is missing for deleted.
    /// `Unreachable` when no master has answered within the retry timeout. What masters refuse.
    pub async fn next(&mut self) -> Result<Event, ClientError> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            let message = self.client.pool.wait_or_probe(
                self.next_master,
                IDLE_PROBE_AFTER,
                Verdict::Stalled,
                stream.message(),
            );
            match timeout(IDLE_TIMEOUT, message).await {
                Ok(Some(Ok(Some(event)))) => {
                    self.failing = None;
                    if let Some(event) = self.cursor.take(event)? {
                        return Ok(event);
                    }
                }
                Ok(Some(Ok(None))) => self.lost("the master closed the watch".into()).await?,
                Ok(Some(Err(status))) => match classify(status) {
                    Outcome::Final(error) => {
                        self.stream = None;
                        return Err(error);
                    }
                    Outcome::Unavailable(error) => self.lost(error.message).await?,
                    Outcome::NotSent(text)
                    | Outcome::Rejected(text)
                    | Outcome::Interrupted(text) => self.lost(text).await?,
                },
                Ok(None) => self.lost(HOST_UNREACHABLE.into()).await?,
                Err(_) => self.lost("timed out waiting for an event or bookmark".into()).await?,
            }
        }
    }

    async fn open(&mut self) -> Result<(), ClientError> {
        let master = self.client.pool.get(self.next_master);
        let revision = self.cursor.complete;
        // Callers act on the initial objects, so those must not come from a master that is behind.
        let linearizable = revision == 0;
        let request = v1::WatchRequest { revision, linearizable, ..self.request.clone() };
        let mut objects =
            ObjectsClient::new(master.channel()).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let opened = objects.watch(Request::new(request));
        let opened =
            self.client.pool.wait_or_probe(self.next_master, PROBE_AFTER, Verdict::Stalled, opened);
        let mut rejected = false;
        let (reached, problem) = match timeout(OPEN_TIMEOUT, opened).await {
            Ok(Some(Ok(response))) => {
                let pool = &self.client.pool;
                let index = self.next_master % pool.len();
                pool.hints.record(index, response.metadata());
                let may_skip = !self.is_stuck && !self.skipped.contains(&index);
                if may_skip && pool.hints.above(index).is_some() {
                    self.skipped.push(index);
                    self.next_master = index + 1;
                    return Ok(());
                }
                self.skipped.clear();
                self.stream = Some(response.into_inner());
                self.backoff.reset();
                return Ok(());
            }
            Ok(Some(Err(status))) => match classify(status) {
                Outcome::Final(error) => return Err(self.client.pool.settings.explain(error)),
                Outcome::Unavailable(error) => (true, error.message),
                Outcome::NotSent(problem) => (false, problem),
                Outcome::Rejected(problem) => {
                    rejected = true;
                    (false, problem)
                }
                Outcome::Interrupted(problem) => (true, problem),
            },
            Ok(None) => (false, HOST_UNREACHABLE.into()),
            Err(_) => (true, "request timed out".into()),
        };
        self.fail_over(reached, rejected, problem).await
    }

    async fn lost(&mut self, problem: String) -> Result<(), ClientError> {
        self.stream = None;
        if std::mem::take(&mut self.cursor.begun) {
            let text = format!(
                "the watch was interrupted during its initial list ({problem}); restart it"
            );
            return Err(ClientError::new(Code::OutOfRange, "Expired", text));
        }
        let revision = self.cursor.complete;
        self.is_stuck = self.lost_at.replace(revision) == Some(revision);
        tracing::debug!(%problem, revision, "lost the watch stream");
        self.fail_over(true, false, problem).await
    }

    /// Turns to the next master; pauses when all have been tried.
    async fn fail_over(
        &mut self,
        reached: bool,
        rejected: bool,
        problem: String,
    ) -> Result<(), ClientError> {
        let pool = &self.client.pool;
        let index = self.next_master % pool.len();
        let endpoint = pool.get(index).url.clone();
        self.problems[index] = Some(Attempt { endpoint, reached, rejected, problem });
        self.next_master = (index + 1) % pool.len();
        let since = *self.failing.get_or_insert_with(Instant::now);
        self.skipped.retain(|skipped| *skipped != index);
        if since.elapsed() >= self.retry_timeout && self.skipped.is_empty() {
            let tried = self.problems.iter().flatten().cloned().collect();
            let (fallback, standbys) = (pool.fallback.as_deref(), pool.hints.standbys());
            return Err(all_masters_failed("watch", tried, None, fallback, standbys));
        }
        sleep(jittered(self.backoff.next_delay())).await;
        Ok(())
    }
}

impl Cursor {
    /// Takes an event in; `None` when it was seen before.
    fn take(&mut self, event: v1::WatchEvent) -> Result<Option<Event>, ClientError> {
        use v1::watch_event::Type;
        let kind = event.r#type();
        if kind == Type::Bookmark {
            (self.initial, self.begun) = (false, false);
            self.finish(event.revision);
            return Ok(Some(Event::Bookmark(event.revision)));
        }
        let Some(object) = event.object else { return Ok(None) };
        let object = Object::decode(object)?;
        if !self.initial {
            if event.revision <= self.complete {
                return Ok(None);
            }
            if event.revision > self.partial {
                self.finish(event.revision - 1);
                self.partial = event.revision;
            }
            let deleted = kind == Type::Deleted;
            let key = (object.kind.clone(), object.namespace.clone(), object.name.clone(), deleted);
            if !self.seen.insert(key) {
                return Ok(None);
            }
        }
        self.begun = self.initial;
        Ok(match kind {
            Type::Added => Some(Event::Added(object)),
            Type::Modified => Some(Event::Modified(object)),
            Type::Deleted => Some(Event::Deleted(object)),
            Type::Unspecified | Type::Bookmark => None,
        })
    }

    fn finish(&mut self, revision: u64) {
        if revision > self.complete {
            self.complete = revision;
            self.seen.clear();
        }
    }
}

#[cfg(test)]
#[path = "watch_test.rs"]
mod tests;
