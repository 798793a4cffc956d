//! Prometheus metrics of the syncs of Service rules.

use std::time::Duration;

use quorate_metrics::{Collect, Counter, Gauge, Histogram, Scrape};
use quorate_runtime::metrics::CALL_BOUNDS;

/// Metrics for syncs of the Services' nftables rules.
#[derive(Debug)]
pub struct ServiceMetrics {
    duration: Histogram,
    last_success: Gauge,
    failures: Counter,
}

impl Default for ServiceMetrics {
    fn default() -> Self {
        Self {
            duration: Histogram::new(CALL_BOUNDS),
            last_success: Gauge::default(),
            failures: Counter::default(),
        }
    }
}

impl ServiceMetrics {
    /// Records a sync that has just ended.
    pub fn synced(&self, took: Duration, succeeded: bool) {
        self.duration.observe(took);
        if succeeded {
            self.last_success.set(quorate_objects::time::timestamp().as_second());
        } else {
            self.failures.inc();
        }
    }
}

impl Collect for ServiceMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        scrape.metric(
            "kubeproxy_sync_proxy_rules_duration_seconds",
            "Time taken to sync the nftables rules of Services, periodic syncs included.",
            &self.duration,
        );
        scrape.metric(
            "kubeproxy_sync_proxy_rules_last_timestamp_seconds",
            "Unix time of the last successful sync of Service rules; 0 before the first.",
            &self.last_success,
        );
        scrape.metric(
            "kubeproxy_sync_proxy_rules_nftables_sync_failures_total",
            "Failed syncs of Service rules.",
            &self.failures,
        );
    }
}
