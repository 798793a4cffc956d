//! Prometheus metrics of the calls to the container runtime.

use std::time::Instant;

use quorate_metrics::{Collect, Counter, Family, Histogram, Labels, Scrape};

/// Upper bounds in seconds, for runtime calls and rule syncs. Image pulls take the longest.
pub const CALL_BOUNDS: &[f64] =
    &[0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 15.0, 60.0, 300.0];

#[derive(Debug)]
pub struct RuntimeMetrics {
    calls: Family<Labels<1>, Counter>,
    errors: Family<Labels<1>, Counter>,
    duration: Family<Labels<1>, Histogram>,
}

impl Default for RuntimeMetrics {
    fn default() -> Self {
        Self {
            calls: Family::default(),
            errors: Family::default(),
            duration: Family::new_with_constructor(|| Histogram::new(CALL_BOUNDS)),
        }
    }
}

impl RuntimeMetrics {
    /// Runs and measures a runtime call. A cancelled call is counted, but records neither a
    /// duration nor an error.
    pub async fn measure<T, E>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let (labels, started) = ([("operation_type", operation)], Instant::now());
        self.calls.get_or_create(&labels).inc();
        let result = call.await;
        self.duration.get_or_create(&labels).observe(started.elapsed());
        // Incrementing by 0 creates the series, so that `rate()` sees the first error.
        self.errors.get_or_create(&labels).inc_by(u64::from(result.is_err()));
        result
    }
}

impl Collect for RuntimeMetrics {
    fn write_metrics(&self, scrape: &mut Scrape) {
        let help = "Calls to the container runtime, by operation_type.";
        scrape.metric("kubelet_runtime_operations_total", help, &self.calls);
        let help = "Failed calls to the container runtime, by operation_type.";
        scrape.metric("kubelet_runtime_operations_errors_total", help, &self.errors);
        let help = "Latency of calls to the container runtime, by operation_type.";
        scrape.metric("kubelet_runtime_operations_duration_seconds", help, &self.duration);
    }
}
