//! Prometheus metrics of the controllers' work queues, with client-go's names and labels.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_metrics::{Collect, Kind, Sample, Scrape};
use tokio::time::Instant;

use super::queue::{QueueCounters, QueueLoad, WorkQueue};

/// The metrics of all work queues. Clones share their values. Counters outlast a leadership term;
/// gauges are read from the queues, and are 0 once those are dropped.
#[derive(Clone, Debug, Default)]
pub struct ControllerMetrics(Arc<Mutex<BTreeMap<&'static str, Entry>>>);

#[derive(Clone, Debug, Default)]
struct Entry {
    counters: QueueCounters,
    queue: Weak<WorkQueue>,
}

impl ControllerMetrics {
    /// Creates the work queue of controller `name`, replacing the queue from an earlier term.
    pub(crate) fn new_queue(&self, name: &'static str) -> Arc<WorkQueue> {
        let mut entries = self.0.lock();
        let entry = entries.entry(name).or_default();
        let queue = Arc::new(WorkQueue::new(entry.counters.clone()));
        entry.queue = Arc::downgrade(&queue);
        queue
    }
}

impl Collect for ControllerMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        let (entries, now) = (self.0.lock().clone(), Instant::now());
        let counters = || entries.iter().map(|(name, entry)| ([("name", *name)], &entry.counters));
        scrape.series(
            "workqueue_adds_total",
            "Keys added to a controller's work queue; duplicates are not counted.",
            counters().map(|(labels, counters)| (labels, counters.adds.clone())),
        );
        scrape.series(
            "workqueue_retries_total",
            "Reconciliations that failed and are retried.",
            counters().map(|(labels, counters)| (labels, counters.retries.clone())),
        );
        scrape.series(
            "workqueue_queue_duration_seconds",
            "Time that a key waited for a worker.",
            counters().map(|(labels, counters)| (labels, counters.waited.clone())),
        );
        scrape.series(
            "workqueue_work_duration_seconds",
            "Time taken to reconcile a key.",
            counters().map(|(labels, counters)| (labels, counters.worked.clone())),
        );
        let load = |entry: &Entry| entry.queue.upgrade().map(|queue| queue.load(now));
        let loads: Vec<_> =
            entries.iter().map(|(name, entry)| (*name, load(entry).unwrap_or_default())).collect();
        let mut gauge = |name: &str, help: &str, value: fn(&QueueLoad) -> f64| {
            let samples = loads.iter().map(|(queue, load)| Sample([("name", *queue)], value(load)));
            scrape.family(name, Kind::Gauge, help, samples);
        };
        gauge("workqueue_depth", "Keys waiting for a worker.", |load| load.depth as f64);
        let help = "Sum of the ages of the reconciliations in progress.";
        gauge("workqueue_unfinished_work_seconds", help, |load| load.unfinished.as_secs_f64());
        let help = "Age of the oldest reconciliation in progress.";
        gauge("workqueue_longest_running_processor_seconds", help, |load| {
            load.longest.as_secs_f64()
        });
    }
}

#[cfg(test)]
#[path = "metrics_test.rs"]
mod tests;
