//! MVCC history workload: reads old revisions from each master in turn, and requests compactions.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::etcd::etcdserverpb as pb;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::History;
use crate::etcd::{COMPACTED, CallOutcome, Etcd};
use crate::evidence::{Compaction, RevisionRead};
use crate::history::Nanos;

/// Interval between requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// Share of requests that compact: one every two seconds, so most faults overlap a compaction.
const COMPACTION_SHARE: f64 = 0.025;
/// Share of requests that read the current revision.
const CURRENT_READ_SHARE: f64 = 0.25;
/// How long a revision keeps being read. Automatic compaction removes only much older ones.
const MAX_REVISION_AGE: Nanos = 5_000_000_000;

struct Reader {
    etcd: Etcd,
    random: StdRng,
    history: Arc<History>,
    /// Revisions that were read while they were the present, and when; the oldest first.
    known: VecDeque<(Nanos, u64)>,
    /// The last compaction that was asked for.
    compacted: u64,
}

/// Reads and compacts until cancelled.
pub(super) async fn run(
    etcd: Etcd,
    random: StdRng,
    history: Arc<History>,
    cancel: CancellationToken,
) {
    let mut reader = Reader { etcd, random, history, known: VecDeque::new(), compacted: 0 };
    while !cancel.is_cancelled() {
        reader.step().await;
        reader.etcd.move_on();
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

impl Reader {
    async fn step(&mut self) {
        let now = self.history.clock.now();
        self.known.retain(|(at, _)| at + MAX_REVISION_AGE > now);
        if self.known.is_empty() || self.random.random_bool(CURRENT_READ_SHARE) {
            return self.read(0).await;
        }
        let (_, any) = self.known[self.random.random_range(0..self.known.len())];
        if self.random.random_bool(COMPACTION_SHARE / (1.0 - CURRENT_READ_SHARE)) {
            return self.compact(any).await;
        }
        // The oldest one that is left is where a sweep that takes too much would show.
        let edge = self.known.iter().any(|(_, revision)| *revision == self.compacted);
        let revision = if edge && self.random.random_bool(0.3) { self.compacted } else { any };
        self.read(revision).await;
    }

    /// 0 is the present.
    async fn read(&mut self, revision: u64) {
        let sent = self.history.clock.now();
        let ended = self.etcd.all_keys(revision.cast_signed()).await;
        let answered = self.history.clock.now();
        let (revision, digest) = match ended {
            CallOutcome::Done(found) if revision == 0 => {
                let present = found.header.unwrap_or_default().revision.cast_unsigned();
                self.known.push_back((answered, present));
                (present, Some(digest(&found)))
            }
            CallOutcome::Done(found) => (revision, Some(digest(&found))),
            CallOutcome::Refused(text) if text.contains(COMPACTED) => (revision, None),
            CallOutcome::Refused(_) | CallOutcome::Unknown(_) => return,
        };
        self.history.recorded.lock().readings.push(RevisionRead {
            sent,
            answered,
            revision,
            digest,
        });
    }

    async fn compact(&mut self, revision: u64) {
        if revision <= self.compacted {
            return;
        }
        self.compacted = revision;
        let sent = self.history.clock.now();
        let done = matches!(self.etcd.compact(revision.cast_signed()).await, CallOutcome::Done(_));
        let acknowledged = done.then(|| self.history.clock.now());
        self.history.recorded.lock().compactions.push(Compaction { sent, acknowledged, revision });
    }
}

fn digest(found: &pb::RangeResponse) -> u64 {
    let mut hasher = DefaultHasher::new();
    for kv in &found.kvs {
        (&kv.key, kv.create_revision, kv.mod_revision, kv.version, kv.lease).hash(&mut hasher);
    }
    hasher.finish()
}
