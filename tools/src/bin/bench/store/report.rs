//! Benchmark report: medians and ratios as a table, as JSON and as a chart, with the machine's disk
//! and loopback latency for reference.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write as _;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use quorate_metrics::percentile;
use quorate_tools::comparison::Comparison;
use quorate_tools::driver::{Results, processors};
use serde_json::Value;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::chart;
use super::servers::{LoadStats, System};
use super::workload::{Latencies, RESPONSE_TIMEOUT};

/// Syncs that the disk is measured with.
const SYNCS: usize = 200;

/// Calls that the network is measured with.
const CALLS: usize = 500;

/// The machine's raw disk and loopback latency.
pub struct MachineBaseline {
    /// Median of writing and syncing 4 KiB, in ms.
    fdatasync_ms: f64,
    /// Median of a gRPC call over loopback to a server that does nothing, in ms.
    round_trip_ms: f64,
}

impl MachineBaseline {
    /// Measures the disk that `out` is on.
    pub async fn measure(out: &Path) -> Result<Self> {
        std::fs::create_dir_all(out)
            .with_context(|| format!("failed to create {}", out.display()))?;
        // Where the servers keep their data.
        let mut file = tempfile::tempfile()?;
        let mut times = Vec::new();
        for _ in 0..SYNCS {
            let start = Instant::now();
            file.write_all(&[7; 4096])?;
            file.sync_data()?;
            times.push(start.elapsed().as_secs_f64() * 1e3);
        }
        let round_trip_ms = round_trip().await?;
        Ok(Self { fdatasync_ms: percentile(&times, 0.5), round_trip_ms })
    }

    /// What a single put costs at least, in ms: the call of the client, the call of a peer, and
    /// one sync.
    fn least_put_ms(&self) -> f64 {
        2.0 * self.round_trip_ms + self.fdatasync_ms
    }
}

async fn round_trip() -> Result<f64> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let (_reporter, service) = tonic_health::server::health_reporter();
    let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
    // Task "bench echo": ends with this function; without it the calls fail.
    let server = tokio::spawn(
        tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming),
    );
    let mut client =
        HealthClient::new(Endpoint::from_shared(url)?.timeout(RESPONSE_TIMEOUT).connect().await?);
    let mut times = Vec::new();
    for _ in 0..CALLS {
        let start = Instant::now();
        client.check(HealthCheckRequest::default()).await?;
        times.push(start.elapsed().as_secs_f64() * 1e3);
    }
    server.abort();
    Ok(percentile(&times, 0.5))
}

/// All figures.
pub struct Report {
    probe: MachineBaseline,
    figures: Comparison<System>,
}

impl Report {
    /// A report on the systems in `versions`.
    pub fn new(probe: MachineBaseline, versions: BTreeMap<System, String>) -> Self {
        Self { probe, figures: Comparison::new(System::Quorate, versions) }
    }

    /// See [`Comparison::schedule`].
    pub fn schedule(&self, rounds: usize) -> Vec<(usize, System)> {
        self.figures.schedule(rounds)
    }

    pub fn add(&mut self, kind: System, name: &str, unit: &'static str, value: f64) {
        self.figures.add(kind, name, unit, value);
    }

    pub fn load(&mut self, kind: System, what: &str, load: &LoadStats) {
        let name = |of: &str| format!("{what}: {of}");
        self.add(kind, &name("rate"), "/s", load.rate);
        self.add(kind, &name("median"), "ms", load.median);
        self.add(kind, &name("p99"), "ms", load.p99);
        self.add(kind, &name("CPU time each, three servers"), "µs", load.cpu);
    }

    pub fn watch(&mut self, kind: System, what: &str, delays: &Latencies) {
        let name = |of: &str| format!("{what}: delay, {of}");
        self.add(kind, &name("median"), "ms", delays.percentile(0.5));
        self.add(kind, &name("p99"), "ms", delays.percentile(0.99));
    }
}

impl Results for Report {
    fn is_empty(&self) -> bool {
        self.figures.is_empty()
    }

    fn to_json(&self) -> Value {
        let mut all = self.figures.to_json();
        all["fdatasync_ms"] = self.probe.fdatasync_ms.into();
        all["round_trip_ms"] = self.probe.round_trip_ms.into();
        all
    }

    fn chart(&self) -> Option<String> {
        Some(chart::advantages(&self.figures.advantages(System::Etcd)))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} CPUs, shared by servers and clients; write and fdatasync of 4 KiB: {:.2} ms, \
             empty gRPC call: {:.2} ms, so a put takes at least {:.2} ms",
            processors(),
            self.probe.fdatasync_ms,
            self.probe.round_trip_ms,
            self.probe.least_put_ms()
        )?;
        write!(f, "\n{}", self.figures)
    }
}
