//! MVCC history workload: reads old revisions from each master in turn, and requests compactions.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::etcd::etcdserverpb as pb;
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::{Book, lock};
use crate::etcd::{COMPACTED, Ended, Etcd};
use crate::evidence::{Compaction, Reading};
use crate::history::Nanos;

/// Between two calls.
const PAUSE: Duration = Duration::from_millis(50);
/// Share of the calls that compact: one in two seconds, so most faults meet a sweep.
const COMPACTIONS: f64 = 0.025;
/// Share of those that read the present.
const PRESENT: f64 = 0.25;
/// How long a revision is asked for. Masters compact by themselves only what is much older.
const REMEMBERED: Nanos = 5_000_000_000;

struct Reader {
    etcd: Etcd,
    random: StdRng,
    book: Arc<Book>,
    /// Revisions that were read while they were the present, and when; the oldest first.
    known: VecDeque<(Nanos, u64)>,
    /// The last compaction that was asked for.
    compacted: u64,
}

/// Reads and compacts until cancelled.
pub(super) async fn run(etcd: Etcd, random: StdRng, book: Arc<Book>, cancel: CancellationToken) {
    let mut reader = Reader { etcd, random, book, known: VecDeque::new(), compacted: 0 };
    while !cancel.is_cancelled() {
        reader.step().await;
        reader.etcd.move_on();
        tokio::time::sleep(PAUSE).await;
    }
}

impl Reader {
    async fn step(&mut self) {
        let now = self.book.clock.now();
        self.known.retain(|(at, _)| at + REMEMBERED > now);
        if self.known.is_empty() || self.random.random_bool(PRESENT) {
            return self.read(0).await;
        }
        let (_, any) = self.known[self.random.random_range(0..self.known.len())];
        if self.random.random_bool(COMPACTIONS / (1.0 - PRESENT)) {
            return self.compact(any).await;
        }
        // The oldest one that is left is where a sweep that takes too much would show.
        let edge = self.known.iter().any(|(_, revision)| *revision == self.compacted);
        let revision = if edge && self.random.random_bool(0.3) { self.compacted } else { any };
        self.read(revision).await;
    }

    /// 0 is the present.
    async fn read(&mut self, revision: u64) {
        let sent = self.book.clock.now();
        let ended = self.etcd.all_keys(revision.cast_signed()).await;
        let answered = self.book.clock.now();
        let (revision, digest) = match ended {
            Ended::Done(found) if revision == 0 => {
                let present = found.header.unwrap_or_default().revision.cast_unsigned();
                self.known.push_back((answered, present));
                (present, Some(digest(&found)))
            }
            Ended::Done(found) => (revision, Some(digest(&found))),
            Ended::Refused(text) if text.contains(COMPACTED) => (revision, None),
            Ended::Refused(_) | Ended::Unknown(_) => return,
        };
        lock(&self.book.readings).push(Reading { sent, answered, revision, digest });
    }

    async fn compact(&mut self, revision: u64) {
        if revision <= self.compacted {
            return;
        }
        self.compacted = revision;
        let sent = self.book.clock.now();
        let done = matches!(self.etcd.compact(revision.cast_signed()).await, Ended::Done(_));
        let acknowledged = done.then(|| self.book.clock.now());
        lock(&self.book.compactions).push(Compaction { sent, acknowledged, revision });
    }
}

fn digest(found: &pb::RangeResponse) -> u64 {
    let mut hasher = DefaultHasher::new();
    for kv in &found.kvs {
        (&kv.key, kv.create_revision, kv.mod_revision, kv.version, kv.lease).hash(&mut hasher);
    }
    hasher.finish()
}
