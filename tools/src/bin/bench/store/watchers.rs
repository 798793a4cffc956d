//! Watch benchmark: event delivery latency with many watchers on one key, and the cost of idle
//! watchers on other keys.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::watch_request::RequestUnion;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::client::{self, KEY_SPACE, Kv, Server};
use super::raw_client::RawClient;
use super::workload::{Latencies, RESPONSE_TIMEOUT};

/// Puts that watchers wait for.
const WATCHED_PUTS: u64 = 60;
/// Pause between them: each is seen by all before the next.
const WATCH_PAUSE: Duration = Duration::from_millis(40);
/// Connections over which the watchers of one key are spread.
pub const CONNECTIONS: usize = 10;
/// Watches on each stream of those who watch keys of their own.
const OWN_KEYS: usize = 10;

/// The result of the benchmark with many watchers on one key.
#[derive(Debug)]
pub struct WatchStats {
    /// From sending a put to the event at each of them.
    pub delays: Latencies,
    /// What the servers take more memory than before, in MB.
    pub more_mb: f64,
}

/// Watches that stay open for as long as this lives.
pub struct Watchers {
    tasks: JoinSet<Result<()>>,
    /// When how many events arrived.
    events: mpsc::Receiver<(Instant, usize)>,
}

impl Watchers {
    /// Each stream has the watches of some keys. Streams are spread over the connections, and those
    /// over the servers.
    async fn open(
        servers: &[Server],
        connections: usize,
        streams: impl IntoIterator<Item = Vec<u64>>,
    ) -> Result<Self> {
        let mut clients = Vec::new();
        for server in servers.iter().cycle().take(connections) {
            clients.push(RawClient::connect(server).await?);
        }
        let (seen, events) = mpsc::channel(1024);
        let mut tasks = JoinSet::new();
        for (client, keys) in clients.iter().cycle().zip(streams) {
            let (ready, is_ready) = oneshot::channel();
            // Task "bench watcher": when it fails, events are missing, and the wait for them ends.
            tasks.spawn(watch_stream(client.clone(), keys, ready, seen.clone()));
            let created = async {
                tokio::select! {
                    Ok(()) = is_ready => Ok(()),
                    Some(ended) = tasks.join_next() => ended?.context("a watch was refused"),
                }
            };
            tokio::time::timeout(RESPONSE_TIMEOUT, created)
                .await
                .context("timed out creating watches")??;
        }
        Ok(Self { tasks, events })
    }

    /// So many, each of a key of its own that nobody writes.
    pub async fn of_own_keys(servers: &[Server], watchers: usize) -> Result<Self> {
        let keys = |first: usize| {
            (first..watchers.min(first + OWN_KEYS)).map(|key| 2 * KEY_SPACE + key as u64).collect()
        };
        Self::open(servers, watchers.div_ceil(OWN_KEYS), (0..watchers).step_by(OWN_KEYS).map(keys))
            .await
    }

    /// Closes them.
    pub async fn close(mut self) {
        self.tasks.shutdown().await;
    }
}

/// Watches one key many times, on at most `streams` streams, and puts it.
pub async fn watch(
    servers: &[Server],
    watchers: usize,
    streams: usize,
    resident_mb: impl Fn() -> Result<f64>,
) -> Result<WatchStats> {
    let before = resident_mb()?;
    let streams = streams.min(watchers);
    let share = |number| watchers / streams + usize::from(number < watchers % streams);
    let keys = (0..streams).map(|number| vec![0; share(number)]);
    let mut open = Watchers::open(servers, CONNECTIONS.min(streams), keys).await?;
    let mut kv = Kv::new(servers[0].connect().await?);
    let begun = Instant::now();
    let mut delays = Vec::new();
    for _ in 0..WATCHED_PUTS {
        let sent = Instant::now();
        kv.put(client::put(0)).await?;
        let mut missing = watchers;
        while missing > 0 {
            let (arrived, count) = tokio::time::timeout(RESPONSE_TIMEOUT, open.events.recv())
                .await
                .context("an event did not reach all watchers")?
                .context("the watches ended")?;
            delays.extend(std::iter::repeat_n(arrived - sent, count));
            missing = missing.checked_sub(count).context("more events than watchers")?;
        }
        tokio::time::sleep(WATCH_PAUSE).await;
    }
    let more_mb = resident_mb()? - before;
    open.close().await;
    Ok(WatchStats { delays: Latencies::new(delays, begun.elapsed()), more_mb })
}

async fn watch_stream(
    mut client: RawClient,
    keys: Vec<u64>,
    ready: oneshot::Sender<()>,
    seen: mpsc::Sender<(Instant, usize)>,
) -> Result<()> {
    let create = |key: &u64| {
        let create = pb::WatchCreateRequest { key: client::key(*key).into(), ..Default::default() };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    };
    // All of them first: etcd sends no headers before it has something to say.
    let requests: Vec<_> = keys.iter().map(create).collect();
    let mut stream = client.watch(&requests).await?;
    let mut created = 0;
    while created < keys.len() {
        for answer in stream.next().await? {
            ensure!(answer.created && !answer.canceled, "{answer:?}");
            created += 1;
        }
    }
    // The receiver waits for it; when it does not, the run is over.
    let _ = ready.send(());
    loop {
        let answers = stream.next().await?;
        let mut events = 0;
        for answer in &answers {
            events += answer.decode_events()?.len();
        }
        let now = Instant::now();
        if seen.send((now, events)).await.is_err() {
            return Ok(());
        }
    }
}
