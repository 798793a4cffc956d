//! Write and watch probes for the failover benchmark. They run continuously and record when each
//! write is acknowledged and when its watch event arrives.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::pod_probe;
use super::system::System;
use crate::etcd::{CallOutcome, Etcd, put_of, text};
use crate::history::{Clock, Nanos};

/// Writers and watchers; each begins at another server.
const CLIENTS: usize = 3;
/// Interval between the writes of one writer.
const WRITE_INTERVAL: Duration = Duration::from_millis(2);
/// How long a client waits for a response before it tries the next server.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(150);
const PREFIX: &str = "failover/";

/// A write: when it was sent, and when it ended.
#[derive(Clone, Debug)]
struct Write {
    sent: Nanos,
    ended: Nanos,
    /// Why it was not acknowledged.
    failure: Option<String>,
}

impl Write {
    fn acknowledged(&self) -> bool {
        self.failure.is_none()
    }
}

/// What the probes have recorded. A write's value is its send time, so that watchers know it.
#[derive(Debug, Default)]
pub(super) struct Samples {
    writes: Vec<Write>,
    /// Sent and seen.
    events: Vec<(Nanos, Nanos)>,
    /// Created and bound.
    pub(super) bound: Vec<(Nanos, Nanos)>,
}

/// The time from the leader's failure to the next write, watch event and bound pod.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delays {
    pub(super) write: Nanos,
    pub(super) event: Nanos,
    pub(super) bound: Option<Nanos>,
}

pub(super) type Shared = Arc<Mutex<Samples>>;

#[derive(Debug)]
pub(super) struct Probe {
    clock: Clock,
    samples: Shared,
    pods: bool,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

impl Probe {
    pub(super) async fn start(system: &System, clock: Clock) -> Result<Self> {
        let samples = Shared::default();
        let cancel = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let urls = system.urls()?;
        for number in 0..CLIENTS {
            let client = Etcd::new(&urls, None, number, REQUEST_TIMEOUT)?;
            // Tasks "writer" and "watcher": they end when cancelled; failures are what is measured.
            let writer = write(client.clone(), number, clock, Arc::clone(&samples), cancel.clone());
            tasks.spawn(writer);
            tasks.spawn(watch(client, clock, Arc::clone(&samples), cancel.clone()));
        }
        let pods = system.pods();
        if let Some(target) = pods {
            pod_probe::start(target, clock, &samples, &cancel, &mut tasks)?;
        }
        Ok(Self { clock, samples, pods: pods.is_some(), cancel, tasks })
    }

    /// The moment from which on is measured; what was noted before is forgotten.
    pub(super) fn begin(&self) -> Nanos {
        let mut samples = self.samples.lock();
        let keep = samples.writes.len().saturating_sub(50);
        samples.writes.drain(..keep);
        samples.events.clear();
        samples.bound.clear();
        self.clock.now()
    }

    /// The delays, once all of them are known. Only what was begun after `moment` counts.
    pub(super) fn seen(&self, moment: Nanos) -> Option<Delays> {
        let samples = self.samples.lock();
        let first = |pairs: &[(Nanos, Nanos)]| {
            let later = pairs.iter().filter(|(sent, _)| *sent >= moment);
            later.map(|(_, seen)| seen - moment).min()
        };
        let writes = samples.writes.iter().filter(|w| w.acknowledged() && w.sent >= moment);
        Some(Delays {
            write: writes.map(|write| write.ended - moment).min()?,
            event: first(&samples.events)?,
            bound: if self.pods { Some(first(&samples.bound)?) } else { None },
        })
    }

    /// The longest time without an acknowledgement around `moment`, and why writes that were on
    /// their way then or sent later were not acknowledged, with the milliseconds that they took.
    pub(super) fn aftermath(&self, moment: Nanos) -> (Nanos, Vec<String>) {
        let samples = self.samples.lock();
        let mut acknowledged: Vec<Nanos> =
            samples.writes.iter().filter(|w| w.acknowledged()).map(|w| w.ended).collect();
        acknowledged.sort_unstable();
        let before = acknowledged.partition_point(|ended| *ended < moment).saturating_sub(1);
        let gaps = acknowledged[before..].windows(2).map(|pair| pair[1] - pair[0]);
        let failed = samples.writes.iter().filter(|w| w.ended >= moment).filter_map(|write| {
            let took = (write.ended - write.sent) / 1_000_000;
            Some(format!("{} ({took} ms)", write.failure.as_ref()?))
        });
        (gaps.max().unwrap_or(0), failed.collect())
    }

    pub(super) async fn stop(mut self) {
        self.cancel.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

async fn write(
    mut client: Etcd,
    number: usize,
    clock: Clock,
    samples: Shared,
    cancel: CancellationToken,
) {
    let key = format!("{PREFIX}{number}");
    while !cancel.is_cancelled() {
        let sent = clock.now();
        let failure = match client.put(&key, &sent.to_string()).await {
            CallOutcome::Done(_) => None,
            CallOutcome::Refused(reason) => Some(format!("refused: {reason}")),
            CallOutcome::Unknown(reason) => Some(format!("unknown: {reason}")),
        };
        samples.lock().writes.push(Write { sent, ended: clock.now(), failure });
        sleep(WRITE_INTERVAL).await;
    }
}

async fn watch(mut client: Etcd, clock: Clock, samples: Shared, cancel: CancellationToken) {
    while !cancel.is_cancelled() {
        let Ok(mut stream) = client.watch(PREFIX, 0).await else {
            sleep(WRITE_INTERVAL).await;
            continue;
        };
        while let Some(Ok(response)) = cancel.run_until_cancelled(stream.next()).await {
            let seen = clock.now();
            let events = response.decode_events().unwrap_or_default();
            let puts = events.iter().filter_map(put_of);
            let sent = puts.filter_map(|kv| text(&kv.value).parse().ok());
            samples.lock().events.extend(sent.map(|sent| (sent, seen)));
        }
        client.move_on();
    }
}
