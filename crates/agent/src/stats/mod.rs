//! Node and container statistics: the periodic usage report for the masters, and the kubelet's
//! read-only endpoints, which masters serve as `nodes/proxy`.

mod cadvisor;
mod kubelet;
mod procfs;
mod snapshot;
mod summary;
mod usage;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_proto::v1;
use quorate_runtime::RuntimeError;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use self::snapshot::{Detail, Snapshot};
use self::usage::Meter;
use crate::pods::context::Context;
use crate::pods::volumes::csi;

const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Report interval on hollow nodes, of which there may be thousands.
const HOLLOW_REPORT_INTERVAL: Duration = Duration::from_secs(20);

/// One of the kubelet's read-only endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    /// `/healthz`
    Health,
    /// `/metrics`
    Metrics,
    /// `/metrics/cadvisor`
    Cadvisor,
    /// `/metrics/resource`
    Resource,
    /// `/stats/summary`
    Summary,
    /// `/stats/summary?only_cpu_and_memory=true`
    CpuAndMemorySummary,
}

impl Endpoint {
    /// Parses a master's request; `None` if this agent does not support the endpoint.
    #[must_use]
    pub fn of(options: &v1::NodeReadOptions) -> Option<Self> {
        match options.path.as_str() {
            "healthz" => Some(Self::Health),
            "metrics" => Some(Self::Metrics),
            "metrics/cadvisor" => Some(Self::Cadvisor),
            "metrics/resource" => Some(Self::Resource),
            "stats/summary" if options.only_cpu_and_memory => Some(Self::CpuAndMemorySummary),
            "stats/summary" => Some(Self::Summary),
            _ => None,
        }
    }
}

pub struct Stats {
    context: Arc<Context>,
    meter: Mutex<Meter>,
    /// Serializes the measurements for requests, which bounds their CPU usage.
    measuring: tokio::sync::Mutex<()>,
}

/// Starts the periodic usage report, which is sent to `out` until `cancel`.
pub fn start<E: Send + 'static>(
    context: Arc<Context>,
    out: mpsc::Sender<E>,
    wrap: fn(v1::UsageReport) -> E,
    cancel: CancellationToken,
) -> Arc<Stats> {
    let real = context.runtime.runs_processes();
    let interval = if real { REPORT_INTERVAL } else { HOLLOW_REPORT_INTERVAL };
    let (meter, measuring) = (Mutex::default(), tokio::sync::Mutex::new(()));
    let stats = Arc::new(Stats { context, meter, measuring });
    let reporter = Arc::clone(&stats);
    let work = async move {
        // Jitter, so that nodes that start together do not report together.
        tokio::time::sleep(interval.mul_f64(rand::random_range(0.0..0.5))).await;
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !out.is_closed() {
            ticks.tick().await;
            if let Some(report) = reporter.report().await {
                let _ = out.send(wrap(report)).await;
            }
        }
    };
    // Task "usage": ends with the agent.
    tokio::spawn(cancel.run_until_cancelled_owned(work));
    stats
}

impl Stats {
    /// The response body of an endpoint.
    ///
    /// # Errors
    /// If the container runtime does not respond.
    pub async fn read(&self, endpoint: Endpoint) -> Result<String, RuntimeError> {
        Ok(match endpoint {
            Endpoint::Health => self.context.runtime.info().await.map(|_| "ok".to_owned())?,
            Endpoint::Metrics => {
                let claims = Box::pin(csi::usage(&self.context)).await;
                kubelet::metrics(&self.measure(Detail::Full).await?, &self.context.metrics)
                    + &volumes::metrics(&claims)
            }
            Endpoint::Cadvisor => cadvisor::metrics(&self.measure(Detail::Full).await?),
            Endpoint::Resource => kubelet::resource(&self.measure(Detail::CpuAndMemory).await?),
            Endpoint::Summary => self.summary(Detail::Full).await?,
            Endpoint::CpuAndMemorySummary => self.summary(Detail::CpuAndMemory).await?,
        })
    }

    async fn summary(&self, detail: Detail) -> Result<String, RuntimeError> {
        let snapshot = self.measure(detail).await?;
        let summary = summary::summary(&snapshot, &self.meter.lock().rates);
        Ok(summary.to_string())
    }

    async fn measure(&self, detail: Detail) -> Result<Snapshot, RuntimeError> {
        let _turn = self.measuring.lock().await;
        snapshot::take(&self.context, detail).await
    }

    async fn report(&self) -> Option<v1::UsageReport> {
        let taken = snapshot::take(&self.context, Detail::CpuAndMemory).await;
        let taken = taken.inspect_err(|error| debug!(%error, "failed to collect resource usage"));
        self.meter.lock().report(&taken.ok()?, Instant::now())
    }
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

#[cfg(test)]
#[path = "stats_test.rs"]
mod tests;
