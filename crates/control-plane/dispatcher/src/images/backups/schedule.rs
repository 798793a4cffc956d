//! Scheduler of image backup jobs. Its timers are in memory, so a new leader checks everything.
//! They are no Operations, because each is one repeatable call to an agent, with nothing to undo.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_net_util::Backoff;
use quorate_objects::kinds;
use quorate_objects::pushed_image::{Digest, Image};
use quorate_objects::volume_backup::SECRET;
use quorate_store::Term;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::job::Job;
use super::{Report, record};
use crate::Shared;
use crate::assignments::caught_up;
use crate::images::nodes::Nodes;
use crate::images::{Relay, catalogs};

const INTERVAL: Duration = Duration::from_secs(5);
/// The interval of checks, and the unit in which unused backups age.
const HOUR: Duration = Duration::from_secs(3600);
const RETRY: Backoff = Backoff::new(INTERVAL, Duration::from_secs(600));
/// Counts backups and restores separately, so that no backup delays a restore.
const MAX_RUNNING: usize = 3;

/// A namespace, and the image to restore; `None` for the job that maintains its backups.
type Key = (String, Option<Digest>);
/// What makes a job due when it changes: the images in use, and whether each is lost.
type Inputs = BTreeMap<Digest, bool>;

/// The state of one recurring job.
struct Slot {
    running: Option<AbortOnDropHandle<bool>>,
    inputs: Inputs,
    due: Instant,
    aged: Instant,
    failures: u32,
    /// Chooses the node. It advances with each failure, which may be the node's.
    turn: usize,
}

impl Slot {
    fn new(now: Instant) -> Self {
        Self { running: None, inputs: Inputs::new(), due: now, aged: now, failures: 0, turn: 0 }
    }

    fn finish(&mut self, succeeded: bool, interval: Duration, now: Instant) {
        self.due = now + if succeeded { interval } else { RETRY.delay(self.failures) };
        self.failures = if succeeded { 0 } else { self.failures.saturating_add(1) };
        self.turn += usize::from(!succeeded);
    }

    /// If the job is due, returns the hours by which it ages unused backups.
    fn start(&mut self, inputs: Inputs, has_new_node: bool, now: Instant) -> Option<u32> {
        let is_due =
            now >= self.due || inputs != self.inputs || (has_new_node && self.failures > 0);
        if self.running.is_some() || !is_due {
            return None;
        }
        self.inputs = inputs;
        let has_aged = now >= self.aged + HOUR;
        if has_aged {
            self.aged += HOUR;
        }
        Some(u32::from(has_aged))
    }
}

/// Runs for one term of leadership. Dropping it stops the jobs.
pub(in crate::images) async fn run(relay: &Arc<Relay>, term: Term) {
    let [backups, restores] = [(); 2].map(|()| Arc::new(Semaphore::new(MAX_RUNNING)));
    let mut slots = BTreeMap::<Key, Slot>::new();
    let (mut destination, mut ready) = (None, BTreeSet::<String>::new());
    loop {
        tokio::time::sleep(INTERVAL).await;
        caught_up(&relay.shared).await;
        let cache = relay.shared.registry.cache();
        let revision = cache.get(&kinds::SECRET, SECRET.0, SECRET.1).map(|secret| secret.revision);
        if std::mem::replace(&mut destination, revision) != revision {
            slots.clear();
        }
        if revision.is_none() {
            continue;
        }
        let (nodes, now) = (Nodes::of(cache), Instant::now());
        let has_new_node = nodes.ready().any(|node| !ready.contains(node));
        ready = nodes.ready().cloned().collect();
        let wanted = wanted_jobs(&relay.shared, &nodes);
        slots.retain(|key, _| wanted.contains_key(key));
        for (key, inputs) in wanted {
            let slot = slots.entry(key.clone()).or_insert_with(|| Slot::new(now));
            let (permits, interval) =
                if key.1.is_some() { (&restores, INTERVAL) } else { (&backups, HOUR) };
            if let Some(job) = slot.running.take_if(|job| job.is_finished()) {
                slot.finish(job.await.unwrap_or(false), interval, now);
            }
            let Some(hours) = slot.start(inputs, has_new_node, now) else { continue };
            let job = execute(Arc::clone(relay), Arc::clone(permits), term, key, slot.turn, hours);
            // Task "image backup": ends with its slot, which repeats it after a failure.
            slot.running = Some(AbortOnDropHandle::new(tokio::spawn(job)));
        }
    }
}

fn wanted_jobs(shared: &Shared, nodes: &Nodes) -> BTreeMap<Key, Inputs> {
    let cache = shared.registry.cache();
    let recorded = record::namespaces(cache).into_iter();
    let mut jobs: BTreeMap<Key, Inputs> =
        recorded.map(|namespace| ((namespace, None), Inputs::new())).collect();
    for catalog in catalogs::all(cache).readable {
        let report = Report::of(shared, &catalog);
        for Image { digest, nodes: holders, .. } in catalog.images {
            let is_lost = !holders.iter().any(|node| nodes.is_ready(node));
            let is_used = report.in_use.contains(&digest);
            if is_used || is_lost {
                let inputs = jobs.entry((catalog.namespace.clone(), None)).or_default();
                inputs.extend(is_used.then(|| (digest.clone(), is_lost)));
            }
            // The record may be older than the backup of an image in use.
            if is_lost && (is_used || report.is_backed_up(&digest)) {
                jobs.insert((catalog.namespace.clone(), Some(digest)), Inputs::new());
            }
        }
    }
    jobs
}

/// Returns whether the job succeeded.
async fn execute(
    relay: Arc<Relay>,
    permits: Arc<Semaphore>,
    term: Term,
    (namespace, image): Key,
    turn: usize,
    hours: u32,
) -> bool {
    let _permit = permits.acquire().await;
    let result = match (Job::new(relay, term, &namespace, turn), image) {
        (Ok(job), Some(image)) => Box::pin(job.restore(&image)).await,
        (Ok(job), None) => Box::pin(job.maintain(hours)).await,
        (Err(error), _) => Err(error),
    };
    if let Err(error) = &result {
        warn!(namespace, error = error.message(), "failed to back up or restore images");
    }
    result.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_back_off_and_change_the_node() {
        let now = Instant::now();
        let mut slot = Slot::new(now);
        slot.finish(false, HOUR, now);
        slot.finish(false, HOUR, now);
        assert_eq!(slot.turn, 2);
        assert_eq!(slot.start(Inputs::new(), false, now + INTERVAL), None);
        assert_eq!(slot.start(Inputs::new(), true, now + INTERVAL), Some(0));
        assert_eq!(slot.start(Inputs::new(), false, now + INTERVAL * 2), Some(0));
    }

    #[test]
    fn new_image_is_due_at_once_and_ages_nothing() {
        let now = Instant::now();
        let mut slot = Slot::new(now);
        slot.finish(true, HOUR, now);
        let used = Inputs::from([(Digest::from_hash(&[1; 32]), false)]);
        assert_eq!(slot.start(used.clone(), false, now), Some(0));
        assert_eq!(slot.start(used.clone(), true, now), None);
        assert_eq!(slot.start(used, false, now + HOUR), Some(1));
    }
}
