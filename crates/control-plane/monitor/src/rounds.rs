//! The rounds in which a master observes the cluster and evaluates the rules.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_health::control_plane::codes::CLUSTER_NOT_OBSERVED;
use quorate_health::{Finding, MasterObservation, Observations, Seen, Subject, Verdict, evaluate};
use quorate_objects::time;
use quorate_proto::v1;
use quorate_registry::{Consistency, PeerTopic, Registry};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::objects::ObjectReader;

/// How long a round waits for the answers of masters, and for its cache.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// If the answers took longer, this master has stalled, and its timeouts say nothing about others.
const STALL: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(8);
const MIN_REST: Duration = Duration::from_millis(50);
/// Finding the users of images reads whole namespaces, so periodic rounds do it less often.
const IMAGES_INTERVAL: Duration = Duration::from_secs(10);
const TOPIC: &str = "own-findings";
const MAX_AGE: Duration = Duration::from_secs(20);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// What the API server observes for the monitor. The futures end within [`ANSWER_TIMEOUT`]; the other
/// methods read the cache, on a blocking thread.
pub trait Sources: Send + Sync {
    fn masters(&self) -> BoxFuture<'_, Vec<MasterObservation>>;
    /// See [`Observations::api_address`].
    fn api_address(&self) -> BoxFuture<'_, Option<(String, Seen<String>)>>;
    fn faults(&self) -> Vec<v1::ActiveFault>;
    fn images(&self) -> v1::ListImagesResponse;
}

#[derive(Debug)]
pub struct Report {
    pub verdict: Verdict,
    /// This master's name.
    pub observer: String,
    /// When the round began.
    pub at: Instant,
    /// Whether the cache was current. If not, the absence of a finding proves nothing.
    pub is_current: bool,
    /// The number of refreshes that had been requested by then.
    pub(crate) requests: u64,
}

/// What a round keeps for the next one.
#[derive(Default)]
struct Retained {
    reader: ObjectReader,
    images: Option<(Instant, v1::ListImagesResponse)>,
}

/// This master's verdict on the cluster.
pub struct Monitor {
    name: String,
    registry: Registry,
    /// By source.
    own_findings: Mutex<BTreeMap<&'static str, Vec<Finding>>>,
    requests: watch::Sender<u64>,
    report: watch::Sender<Option<Arc<Report>>>,
}

impl PeerTopic for Monitor {
    fn reply(&self, _: Value) -> Value {
        serde_json::to_value(self.own_findings()).unwrap_or_default()
    }
}

impl Monitor {
    /// Creates the monitor of the master `name`. Its verdict is unknown until it runs.
    #[must_use]
    pub fn new(name: String, registry: Registry) -> Arc<Self> {
        let (requests, report) = (watch::Sender::new(0), watch::Sender::new(None));
        let monitor =
            Arc::new(Self { name, registry, own_findings: Mutex::default(), requests, report });
        let handler: Arc<dyn PeerTopic> = monitor.clone();
        monitor.registry.serve_peer_topic(TOPIC, Arc::downgrade(&handler));
        monitor
    }

    /// Replaces the findings of a part of this master. They enter the verdicts of all masters.
    pub fn set_own_findings(&self, source: &'static str, findings: Vec<Finding>) {
        self.own_findings.lock().insert(source, findings);
    }

    fn own_findings(&self) -> Vec<Finding> {
        self.own_findings.lock().values().flatten().cloned().collect()
    }

    /// Changes after every round. `None` before the first.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<Report>>> {
        self.report.subscribe()
    }

    /// The last round's report. Its verdict is unknown if there is no recent one.
    #[must_use]
    pub fn latest(&self) -> Arc<Report> {
        let recent = self.report.borrow().clone().filter(|report| report.at.elapsed() <= MAX_AGE);
        recent.unwrap_or_else(|| self.unknown(MAX_AGE))
    }

    /// The report of a round that begins after this call. Concurrent callers share it. Its verdict
    /// is unknown if it takes too long.
    pub async fn refresh(&self) -> Arc<Report> {
        let mut request = 0;
        self.requests.send_modify(|count| {
            *count += 1;
            request = *count;
        });
        let mut reports = self.subscribe();
        let answered = reports.wait_for(|it| it.as_ref().is_some_and(|it| it.requests >= request));
        let is_answered = timeout(REFRESH_TIMEOUT, answered).await.is_ok();
        if is_answered { self.latest() } else { self.unknown(REFRESH_TIMEOUT) }
    }

    fn unknown(&self, within: Duration) -> Arc<Report> {
        let observer = self.name.clone();
        let cause =
            format!("{observer} has not observed the cluster in the last {} s", within.as_secs());
        let verdict = Verdict::unknown(&cause);
        Arc::new(Report { verdict, observer, at: Instant::now(), is_current: false, requests: 0 })
    }

    /// Runs one round at a time, until it is dropped.
    pub async fn run(&self, sources: Arc<dyn Sources>) -> Infallible {
        let (mut retained, mut answered) = (Retained::default(), 0);
        loop {
            let (at, requests) = (Instant::now(), *self.requests.borrow());
            let is_periodic = requests == answered;
            let (seen, is_current) = tokio::select! {
                biased;
                // A caller need not wait twice for a silent master.
                () = self.requested_after(requests), if is_periodic => continue,
                asked = Box::pin(self.ask(&*sources)) => asked,
            };
            if at.elapsed() > STALL {
                continue;
            }
            retained.images.take_if(|(read, _)| !is_periodic || read.elapsed() > IMAGES_INTERVAL);
            let (registry, sources) = (self.registry.clone(), Arc::clone(&sources));
            let (mut state, start) = (std::mem::take(&mut retained), Instant::now());
            let evaluated = quorate_host::spawn_blocking(move || {
                let seen = state.complete(seen, &registry, &*sources, at);
                (evaluate(&seen), state)
            });
            match evaluated.await {
                Ok((verdict, state)) => {
                    retained = state;
                    let observer = self.name.clone();
                    let report = Report { verdict, observer, at, is_current, requests };
                    self.report.send_replace(Some(Arc::new(report)));
                }
                Err(error) => tracing::error!(%error, "failed to evaluate the cluster's health"),
            }
            answered = requests;
            let (rest, interval) = pauses(start.elapsed());
            sleep(rest).await;
            let _ = timeout(interval.saturating_sub(rest), self.requested_after(answered)).await;
        }
    }

    async fn requested_after(&self, seen: u64) {
        let mut requests = self.requests.subscribe();
        // The sender is in `self`.
        drop(requests.wait_for(|count| *count > seen).await);
    }

    /// The part of a round that waits for the network. Also returns whether the cache is current.
    async fn ask(&self, sources: &dyn Sources) -> (Observations, bool) {
        let (masters, api_address, synced, replies) = tokio::join!(
            sources.masters(),
            sources.api_address(),
            timeout(ANSWER_TIMEOUT, self.registry.sync_cache(Consistency::Linearizable)),
            // The store scales the inner timeout with the heartbeat interval.
            timeout(
                ANSWER_TIMEOUT,
                self.registry.ask_peers(TOPIC, Value::Null, ANSWER_TIMEOUT / 2)
            ),
        );
        let mut reported = self.own_findings();
        for reply in replies.unwrap_or_default().into_iter().filter_map(|(_, reply)| reply) {
            reported.extend(serde_json::from_value::<Vec<Finding>>(reply).unwrap_or_default());
        }
        let (now, source) = (time::timestamp(), self.name.clone());
        let mut seen =
            Observations { now, source, masters, api_address, reported, ..Observations::default() };
        let is_current = matches!(synced, Ok(Ok(())));
        if !is_current {
            mark_outdated(&mut seen);
        }
        (seen, is_current)
    }
}

/// Tells the rules that the observer's cache is behind, which its probe of the store may not show.
fn mark_outdated(seen: &mut Observations) {
    let own = seen.masters.iter_mut().find(|master| master.name == seen.source);
    if let Some(MasterObservation { probe: Seen::Known(probe), .. }) = own {
        if probe.read_error.is_empty() {
            probe.read_error.push_str("its cache is not up to date");
        }
    } else {
        let cause = format!("{} cannot read the current state", seen.source);
        seen.reported.push(CLUSTER_NOT_OBSERVED.finding(Subject::cluster(), cause));
    }
}

impl Retained {
    fn complete(
        &mut self,
        mut seen: Observations,
        registry: &Registry,
        sources: &dyn Sources,
        at: Instant,
    ) -> Observations {
        self.reader.read(registry.cache(), &mut seen);
        let (_, images) = self.images.get_or_insert_with(|| (at, sources.images()));
        seen.images = Seen::Known(images.clone());
        seen.faults = Seen::Known(sources.faults());
        seen
    }
}

/// The time until a refresh may begin, and until the next periodic round, after an evaluation that
/// took `work`. Within their limits, they leave refreshes a fifth of a core, and periodic rounds 2%.
fn pauses(work: Duration) -> (Duration, Duration) {
    ((work * 4).clamp(MIN_REST, INTERVAL), (work * 50).clamp(INTERVAL, MAX_INTERVAL))
}

#[cfg(test)]
#[path = "rounds_test.rs"]
mod tests;
