//! Benchmark workloads: concurrent puts and reads, with latency statistics.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_metrics::percentile;
use quorate_proto::etcd::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::timeout_at;

use super::client::{self, KEY_SPACE, Kv, Server};
use super::raw_client::RawClient;

/// Connections that many clients share, as programs with many tasks do.
const CONNECTIONS: usize = 12;
/// Not measured, at the beginning of each load.
pub const WARM_UP: Duration = Duration::from_millis(500);
/// Operations in a transaction that fills the store.
const FILL_OPS: usize = 100;
/// Transactions on their way at once, while filling.
const FILL_TASKS: usize = 16;
/// Timeout for a response or a watch event.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A kind of load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    #[value(name = "puts")]
    Put,
    #[value(name = "large-puts")]
    LargePut,
    #[value(name = "linearizable")]
    LinearizableGet,
    #[value(name = "serializable")]
    SerializableGet,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Put => "puts",
            Self::LargePut => "puts of 32 KiB",
            Self::LinearizableGet => "linearizable reads",
            Self::SerializableGet => "serializable reads",
        })
    }
}

/// Times of operations.
#[derive(Debug, Default)]
pub struct Latencies {
    millis: Vec<f64>,
    /// Time from the first to the last, as far as it was measured.
    pub elapsed: Duration,
}

impl Latencies {
    pub fn new(all: Vec<Duration>, elapsed: Duration) -> Self {
        Self { millis: all.iter().map(|time| time.as_secs_f64() * 1e3).collect(), elapsed }
    }

    pub fn per_second(&self) -> f64 {
        self.millis.len() as f64 / self.elapsed.as_secs_f64()
    }

    /// In milliseconds; `share` 0.5 is the median.
    pub fn percentile(&self, share: f64) -> f64 {
        percentile(&self.millis, share)
    }
}

pub async fn operate(caller: &mut RawClient, workload: Workload, number: u64) -> Result<()> {
    match workload {
        Workload::Put => caller.put(&client::put(number)).await,
        Workload::LargePut => caller.put(&client::large_put(number)).await,
        Workload::LinearizableGet => caller.range(&client::get(number, false)).await,
        Workload::SerializableGet => caller.range(&client::get(number, true)).await,
    }
}

/// Runs a load; the warm-up counts neither in the times nor in the number.
///
/// The processor time of the servers is measured by the caller over all of it, so the number of
/// all operations, warm-up included, is returned too.
pub async fn run(
    servers: &[Server],
    workload: Workload,
    clients: usize,
    time: Duration,
) -> Result<LoadResult> {
    let mut connections = Vec::new();
    for server in servers.iter().cycle().take(clients.min(CONNECTIONS)) {
        connections.push(RawClient::connect(server).await?);
    }
    let begin = Instant::now() + WARM_UP;
    let end = begin + time;
    let mut tasks: JoinSet<Result<(Vec<Duration>, usize)>> = JoinSet::new();
    for (number, caller) in connections.iter().cycle().take(clients).enumerate() {
        let mut caller = caller.clone();
        // Task "bench client": its failure is the run's.
        tasks.spawn(async move {
            let (mut times, mut all) = (Vec::new(), 0);
            let mut random = Random(number as u64 + 1);
            while Instant::now() < end {
                let sent = Instant::now();
                operate(&mut caller, workload, random.below(KEY_SPACE)).await?;
                all += 1;
                if sent >= begin {
                    times.push(sent.elapsed());
                }
            }
            Ok((times, all))
        });
    }
    let (mut times, mut all) = (Vec::new(), 0);
    let limit = tokio::time::Instant::from_std(end + RESPONSE_TIMEOUT);
    while let Some(done) =
        timeout_at(limit, tasks.join_next()).await.context("timed out waiting for a response")?
    {
        let (some, count) = done??;
        times.extend(some);
        all += count;
    }
    let elapsed = begin.elapsed();
    ensure!(!times.is_empty(), "no {workload} were answered");
    Ok(LoadResult { latencies: Latencies::new(times, elapsed), all })
}

/// The raw result of one load.
#[derive(Debug)]
pub struct LoadResult {
    pub latencies: Latencies,
    /// Operations, those of the warm-up included.
    pub all: usize,
}

/// xorshift64*: good enough to spread keys, and the same for both systems.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) % limit
    }
}

/// Writes `keys` keys in transactions.
pub async fn fill(servers: &[Server], keys: usize) -> Result<()> {
    let mut connections = Vec::new();
    for server in servers {
        connections.push(Kv::new(server.connect().await?));
    }
    let mut tasks: JoinSet<Result<()>> = JoinSet::new();
    let chunk = keys.div_ceil(FILL_TASKS);
    for (number, kv) in connections.iter().cycle().take(FILL_TASKS).enumerate() {
        let mut kv = kv.clone();
        let (from, to) = (number * chunk, ((number + 1) * chunk).min(keys));
        // Task "bench fill": its failure is the run's.
        tasks.spawn(async move {
            for next in (from..to).step_by(FILL_OPS) {
                // Beside the keys that the loads work on.
                let puts = (next..to).take(FILL_OPS).map(|n| client::put(KEY_SPACE + n as u64));
                let requests = puts.map(pb::request_op::Request::RequestPut);
                let success = requests.map(|put| pb::RequestOp { request: Some(put) }).collect();
                kv.txn(pb::TxnRequest { success, ..Default::default() }).await?;
            }
            Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}
