use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use quorate_health::Health;
use quorate_registry::RegistryOptions;
use quorate_store::MemoryStore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::*;

/// One silent master, which is named after the round.
#[derive(Default)]
struct Silent {
    rounds: AtomicUsize,
}

impl Sources for Silent {
    fn masters(&self) -> BoxFuture<'_, Vec<MasterObservation>> {
        let name = self.rounds.fetch_add(1, Ordering::Relaxed).to_string();
        Box::pin(async move {
            sleep(ANSWER_TIMEOUT).await;
            vec![MasterObservation { name, ..MasterObservation::default() }]
        })
    }

    fn api_address(&self) -> BoxFuture<'_, Option<(String, Seen<String>)>> {
        Box::pin(ready(None))
    }

    fn faults(&self) -> Vec<v1::ActiveFault> {
        Vec::new()
    }

    fn images(&self) -> v1::ListImagesResponse {
        v1::ListImagesResponse::default()
    }
}

fn start() -> (Arc<Monitor>, JoinHandle<Infallible>) {
    let store = MemoryStore::new();
    let registry = Registry::start(store, RegistryOptions::default(), CancellationToken::new());
    let monitor = Monitor::new("m1".into(), registry);
    let running = Arc::clone(&monitor);
    (monitor, tokio::spawn(async move { running.run(Arc::new(Silent::default())).await }))
}

fn round(report: &Report) -> &str {
    &report.verdict.masters[0].name
}

#[tokio::test(start_paused = true)]
async fn callers_share_a_round_that_begins_after_their_call() {
    let (monitor, _task) = start();
    sleep(ANSWER_TIMEOUT / 2).await;
    let late = async {
        sleep(ANSWER_TIMEOUT / 2).await;
        monitor.refresh().await
    };
    let (early, late) = tokio::join!(join_all((0..20).map(|_| monitor.refresh())), late);
    assert!(early.iter().all(|report| round(report) == "1"), "{early:?}");
    assert_eq!(round(&late), "2");
}

#[tokio::test(start_paused = true)]
async fn a_missing_or_stale_verdict_is_unknown() {
    let (monitor, task) = start();
    assert_eq!(monitor.latest().verdict.health, Health::Unknown);
    assert_eq!(round(&*monitor.refresh().await), "0");
    task.abort();
    assert_eq!(monitor.refresh().await.verdict.health, Health::Unknown);
    assert_eq!(round(&monitor.latest()), "0");
    sleep(MAX_AGE).await;
    let stale = monitor.latest();
    assert_eq!((stale.verdict.health, stale.verdict.tolerance), (Health::Unknown, 0));
    assert!(stale.verdict.findings[0].is(&CLUSTER_NOT_OBSERVED));
}

#[tokio::test(start_paused = true)]
async fn a_round_in_which_the_observer_stalled_is_repeated() {
    let (monitor, _task) = start();
    sleep(ANSWER_TIMEOUT / 2).await;
    tokio::time::advance(STALL).await;
    monitor.subscribe().changed().await.unwrap();
    assert_eq!(round(&monitor.latest()), "1");
}

#[test]
fn an_outdated_cache_is_never_taken_for_current() {
    let probe = Seen::Known(v1::ProbeResponse::default());
    let masters =
        vec![MasterObservation { name: "m1".into(), probe, ..MasterObservation::default() }];
    let mut seen = Observations { source: "m1".into(), masters, ..Observations::default() };
    mark_outdated(&mut seen);
    assert!(seen.masters[0].probe.known().unwrap().read_error.contains("cache"));
    seen.source = "removed".into();
    mark_outdated(&mut seen);
    assert!(seen.reported[0].is(&CLUSTER_NOT_OBSERVED));
}

#[test]
fn expensive_rounds_are_rarer_but_never_stale() {
    let ms = Duration::from_millis;
    assert_eq!(pauses(ms(0)), (MIN_REST, INTERVAL));
    assert_eq!(pauses(ms(100)), (ms(400), ms(5_000)));
    assert!(pauses(ms(2_000)).1 + (STALL + ms(2_000)) * 2 < MAX_AGE);
}
