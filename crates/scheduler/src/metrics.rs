//! Prometheus metrics of the scheduler, with kube-scheduler's names and labels.

use std::time::Duration;

use quorate_metrics::{Collect, Counter, Gauge, Histogram, Scrape};

use crate::queue::PendingPods;

/// The `profile` label, which has only one value.
const PROFILE: (&str, &str) = ("profile", "default-scheduler");
/// Upper bounds of the latency buckets, in seconds.
const LATENCY_BOUNDS: &[f64] = &[
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    10.0,
];
const VICTIM_BOUNDS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0];

/// How a scheduling attempt ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AttemptResult {
    Scheduled,
    Unschedulable,
    /// The decision could not be written, or may not have been.
    Error,
}

/// Metrics of the attempts with one `result` label.
#[derive(Clone, Debug)]
struct Attempts {
    result: &'static str,
    count: Counter,
    duration: Histogram,
}

/// The scheduler's metrics. Clones share their values, which persist across leadership terms.
#[derive(Clone, Debug)]
pub struct SchedulerMetrics {
    scheduled: Attempts,
    unschedulable: Attempts,
    errors: Attempts,
    algorithm: Histogram,
    pending_active: Gauge,
    pending_back_off: Gauge,
    pending_unschedulable: Gauge,
    preemptions: Counter,
    victims: Histogram,
}

impl Default for SchedulerMetrics {
    fn default() -> Self {
        let attempts = |result| Attempts {
            result,
            count: Counter::default(),
            duration: Histogram::new(LATENCY_BOUNDS),
        };
        Self {
            scheduled: attempts("scheduled"),
            unschedulable: attempts("unschedulable"),
            errors: attempts("error"),
            algorithm: Histogram::new(LATENCY_BOUNDS),
            pending_active: Gauge::default(),
            pending_back_off: Gauge::default(),
            pending_unschedulable: Gauge::default(),
            preemptions: Counter::default(),
            victims: Histogram::new(VICTIM_BOUNDS),
        }
    }
}

impl SchedulerMetrics {
    /// Records the time of filtering and scoring for one pod.
    pub(crate) fn decided(&self, took: Duration) {
        self.algorithm.observe(took);
    }

    /// Records an attempt whose write has finished.
    pub(crate) fn attempted(&self, result: AttemptResult, took: Duration) {
        let attempts = match result {
            AttemptResult::Scheduled => &self.scheduled,
            AttemptResult::Unschedulable => &self.unschedulable,
            AttemptResult::Error => &self.errors,
        };
        attempts.count.inc();
        attempts.duration.observe(took);
    }

    /// Records a preemption. One without victims only waits for terminating pods, and is not
    /// counted.
    pub(crate) fn preempted(&self, victims: usize) {
        if victims > 0 {
            self.preemptions.inc();
            self.victims.observe_value(victims as f64);
        }
    }

    pub(crate) fn set_pending(&self, pending: PendingPods) {
        self.pending_active.set(pending.active as i64);
        self.pending_back_off.set(pending.back_off as i64);
        self.pending_unschedulable.set(pending.unschedulable as i64);
    }
}

impl Collect for SchedulerMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        let attempts = [&self.scheduled, &self.unschedulable, &self.errors];
        let labels = |attempts: &Attempts| [PROFILE, ("result", attempts.result)];
        scrape.series(
            "scheduler_schedule_attempts_total",
            "Attempts to schedule a pod, by result (scheduled, unschedulable or error).",
            attempts.map(|attempts| (labels(attempts), attempts.count.clone())),
        );
        scrape.series(
            "scheduler_scheduling_attempt_duration_seconds",
            "Latency of an attempt, from the decision until it is written, by result.",
            attempts.map(|attempts| (labels(attempts), attempts.duration.clone())),
        );
        let help = "Time spent filtering and scoring nodes for one pod.";
        scrape.metric("scheduler_scheduling_algorithm_duration_seconds", help, &self.algorithm);
        let pending = [
            ("active", &self.pending_active),
            ("backoff", &self.pending_back_off),
            ("unschedulable", &self.pending_unschedulable),
        ];
        scrape.series(
            "scheduler_pending_pods",
            "Pods waiting for a node, by queue (active, backoff or unschedulable); 0 on followers.",
            pending.map(|(queue, gauge)| ([("queue", queue)], gauge.clone())),
        );
        let help = "Decisions to preempt pods for one of higher priority.";
        scrape.metric("scheduler_preemption_attempts_total", help, &self.preemptions);
        scrape.metric("scheduler_preemption_victims", "Pods chosen per preemption.", &self.victims);
    }
}
