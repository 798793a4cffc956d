//! Client workloads: the concurrent clients and watchers that run during faults, and the shared
//! history in which they record every request and response.

pub(crate) mod flows;
mod lists;
mod locks;
mod mvcc;
pub(crate) mod ordinary;
mod pods;
mod registers;
mod sets;
mod transactions;
mod watchers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use parking_lot::Mutex;
use quorate_client::{Client, ClientError, Code, DeleteOptions, ListOptions, Object, WriteOptions};
use quorate_objects::{Kind, Typed};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::etcd::{CallOutcome, Etcd};
use crate::evidence::{Evidence, Write};
use crate::history::{Clock, Nanos, Operation};
use crate::meter::{CallKind, Meter};
use crate::objects::delete_if_present;

pub(crate) use locks::LOCKS;
pub(crate) use pods::watch as watch_pods;
pub use pods::{WITH_CONTAINERS, deployment, job, service, stateful_set};

/// Label on every object of a run; its value is the kind of workload.
pub(crate) const LABEL: &str = "quorate.dev/chaos";
/// Keys of objects in the evidence begin with this.
pub(crate) const OBJECTS: &str = "object/";
/// Name prefix of the clients' objects. No other object is written or deleted.
const NAME_PREFIX: &str = "quorate-chaos-";
/// Keys of transactions, by etcd's API, begin with this. Every key of ours is below
/// `quorate.dev/chaos/`, for the same reason.
pub(crate) const TRANSACTIONS: &str = "quorate.dev/chaos/transaction/";
/// Name of the StatefulSet, whose pods are deleted now and then.
pub(crate) const STATEFUL: &str = "stateful";
/// Where the objects are.
pub(crate) const NAMESPACE: &str = "default";
/// Turns of all clients per object before they move on to fresh ones: histories of one key stay
/// short enough to be judged.
const TURNS_PER_KEY: u64 = 400;
/// Most turns of a window.
const TURNS_PER_WINDOW: u64 = 100_000 * KEYS;
/// Most values of a window.
const VALUES_PER_WINDOW: u64 = 1_000_000_000;
/// Number of concurrent deletions at the end of a window.
const CONCURRENT_DELETES: usize = 16;
/// Objects of a kind that are worked on at the same time.
const KEYS: u64 = 4;

/// The history of one window: everything that its clients and watchers have recorded.
#[derive(Debug)]
pub struct History {
    pub clock: Clock,
    /// Throughput and latency.
    pub meter: Arc<Meter>,
    /// Which window of the run it is for.
    window: usize,
    recorded: Mutex<Evidence>,
    next: AtomicU64,
    turns: AtomicU64,
    /// The newest revision that every watcher has seen something of, one entry each.
    reached: Mutex<Vec<u64>>,
}

impl History {
    /// An empty one, for the n-th window of a run: keys and values of different windows differ,
    /// so that a late effect of an earlier one cannot be mistaken.
    #[must_use]
    pub fn new(clock: Clock, meter: Arc<Meter>, window: usize) -> Arc<Self> {
        Arc::new(Self {
            clock,
            meter,
            window,
            recorded: Mutex::default(),
            next: AtomicU64::new(window as u64 * VALUES_PER_WINDOW + 1),
            turns: AtomicU64::new(window as u64 * TURNS_PER_WINDOW),
            reached: Mutex::default(),
        })
    }

    /// A value that nobody else writes.
    fn value(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// The number of the key to work on now.
    fn turn(&self) -> u64 {
        let turn = self.turns.fetch_add(1, Ordering::Relaxed);
        turn / (TURNS_PER_KEY * KEYS) * KEYS + turn % KEYS
    }

    /// The key to work on now.
    fn key(&self, prefix: &str) -> String {
        format!("{NAME_PREFIX}{prefix}-{}", self.turn())
    }

    /// Notes what became of a write of an object.
    fn note(&self, name: &str, value: Option<u64>, answer: &Reply<u64>) {
        self.note_key(&format!("{OBJECTS}{name}"), value, answer);
    }

    fn note_key(&self, key: &str, value: Option<u64>, answer: &Reply<u64>) {
        let write = |revision| Write { key: key.to_owned(), value, revision };
        let writes = &mut self.recorded.lock().writes;
        match answer {
            Reply::Done(revision) => writes.acknowledged.push(write(*revision)),
            Reply::Unknown => writes.unknown.push(write(0)),
            Reply::Conflict | Reply::Missing | Reply::Refused(_) => writes.refused.push(write(0)),
        }
    }

    /// Fails unless all watchers have reached the revision `marker`.
    pub fn check_watched(&self, marker: u64) -> Result<()> {
        let watched = self.reached.lock().iter().min().copied().unwrap_or(marker);
        ensure!(watched >= marker, "a watcher is at revision {watched} of {marker}");
        Ok(())
    }

    /// The number of writes that have been acknowledged so far.
    pub(crate) fn acknowledged_writes(&self) -> usize {
        self.recorded.lock().writes.acknowledged.len()
    }

    /// The names of all pods that the watcher has seen so far, by UID.
    pub(crate) fn pod_names(&self) -> BTreeMap<String, String> {
        self.recorded.lock().pods.iter().map(|pod| (pod.uid.clone(), pod.name.clone())).collect()
    }

    /// Writes one key and one object more, and returns the revision that every watcher must
    /// have seen in the end.
    pub async fn mark(&self, client: &Client, etcd: Option<Etcd>) -> Result<u64> {
        let mut first = None;
        if let Some(mut etcd) = etcd {
            let (key, value) = (format!("{TRANSACTIONS}marker"), self.value());
            let answer = match etcd.put(&key, &value.to_string()).await {
                CallOutcome::Done(revision) => Reply::Done(u64::try_from(revision)?),
                CallOutcome::Refused(text) => Reply::Refused(text),
                CallOutcome::Unknown(_) => Reply::Unknown,
            };
            self.note_key(&key, Some(value), &answer);
            first = Some(acknowledged(answer)?);
        }
        let value = self.value();
        let name = format!("{NAME_PREFIX}marker-{value}");
        let object = config_map(&name, "marker", value);
        let answer = Reply::of(client.create(&object, &WriteOptions::default()).await);
        let answer = match answer {
            Reply::Done(object) => Reply::Done(object.revision),
            Reply::Unknown => Reply::Unknown,
            other => Reply::Refused(format!("{other:?}")),
        };
        self.note(&name, Some(value), &answer);
        let last = acknowledged(answer)?;
        // Watchers of keys see nothing after the first, those of objects only the last.
        Ok(first.unwrap_or(last))
    }

    /// Reads what is there in the end.
    pub async fn read_back(&self, client: &Client, etcd: Option<Etcd>) -> Result<()> {
        let own = list_own(client).await?;
        let objects = own.iter().filter_map(|object| {
            let key = format!("{OBJECTS}{}", object.name);
            Some((key, (value_of(&object.value)?, object.revision)))
        });
        let mut kept: BTreeMap<_, _> = objects.collect();
        if let Some(mut etcd) = etcd {
            kept.extend(transactions::read_all(&mut etcd).await?);
        }
        self.recorded.lock().writes.kept = Some(kept);
        Ok(())
    }

    /// Deletes everything that clients have made: the next window begins with nothing.
    pub async fn clean_up(&self, client: &Client, etcd: Option<Etcd>) -> Result<()> {
        let own = list_own(client).await?;
        let delete = async |name: String| delete_if_present(client, config_map_kind(), &name).await;
        let names = own.into_iter().map(|object| object.name);
        let mut deletions =
            futures::stream::iter(names.map(delete)).buffer_unordered(CONCURRENT_DELETES);
        while let Some(deleted) = deletions.next().await {
            deleted?;
        }
        if let Some(mut etcd) = etcd {
            for prefix in [TRANSACTIONS, locks::GUARDED] {
                transactions::delete_all(&mut etcd, prefix).await?;
            }
        }
        Ok(())
    }

    /// Moves everything into `evidence`.
    pub fn move_into(&self, evidence: &mut Evidence) {
        let recorded = std::mem::take(&mut *self.recorded.lock());
        evidence.registers = recorded.registers;
        evidence.sets = recorded.sets;
        evidence.lists = recorded.lists;
        evidence.transactions = recorded.transactions;
        evidence.writes = recorded.writes;
        evidence.watches = recorded.watches;
        evidence.readings = recorded.readings;
        evidence.compactions = recorded.compactions;
        evidence.pods = recorded.pods;
        evidence.held = recorded.held;
        evidence.guarded = recorded.guarded;
    }
}

fn acknowledged(answer: Reply<u64>) -> Result<u64> {
    match answer {
        Reply::Done(revision) => Ok(revision),
        other => bail!("a write failed after all faults were healed: {other:?}"),
    }
}

/// The outcome of a request, as the history records it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Reply<T> {
    Done(T),
    /// A precondition did not hold, or the name is taken.
    Conflict,
    Missing,
    /// Definitely not carried out.
    Refused(String),
    Unknown,
}

impl<T> Reply<T> {
    fn of(result: Result<T, ClientError>) -> Self {
        match result {
            Ok(value) => Self::Done(value),
            Err(error) if error.outcome_unknown() || error.code == Code::DeadlineExceeded => {
                Self::Unknown
            }
            Err(error) if error.is_conflict() || error.is_already_exists() => Self::Conflict,
            Err(error) if error.is_not_found() => Self::Missing,
            Err(error) => Self::Refused(error.message),
        }
    }

    fn counted(&self) -> CallKind {
        match self {
            Self::Done(_) | Self::Conflict | Self::Missing => CallKind::Answered,
            Self::Refused(_) => CallKind::Refused,
            Self::Unknown => CallKind::Unknown,
        }
    }
}

/// From sending a request until its answer.
type Span = std::ops::Range<Nanos>;

/// One client with its own endpoint order, its own RNG, and the shared history.
struct Worker {
    number: u32,
    client: Client,
    etcd: Option<Etcd>,
    random: StdRng,
    history: Arc<History>,
    pause: Duration,
}

impl Worker {
    /// Carries a call out and counts it.
    async fn ask<T>(&self, call: impl Future<Output = Result<T, ClientError>>) -> (Span, Reply<T>) {
        let sent = self.history.clock.now();
        let answer = Reply::of(call.await);
        let answered = self.history.clock.now();
        self.history.meter.count(sent, answered, answer.counted());
        (sent..answered, answer)
    }

    /// Creates or updates a [`config_map`], and notes the write.
    async fn put(&self, object: &Value, is_new: bool) -> (Span, Reply<u64>) {
        let options = WriteOptions::default();
        let call = async {
            if is_new {
                Ok(self.client.create(object, &options).await?.revision)
            } else {
                Ok(self.client.update(object, &options).await?.revision)
            }
        };
        let (span, answer) = self.ask(call).await;
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        self.history.note(name, value_of(object), &answer);
        (span, answer)
    }

    /// Deletes a ConfigMap, and notes the write.
    async fn delete(&self, name: &str) -> (Span, Reply<u64>) {
        let (kind, options) = (config_map_kind(), DeleteOptions::default());
        let call = async {
            Ok(self.client.delete(kind, NAMESPACE, name, &options).await?.object.revision)
        };
        let (span, answer) = self.ask(call).await;
        self.history.note(name, None, &answer);
        (span, answer)
    }

    fn operation<I, O>(&self, span: Span, input: I, output: Option<O>) -> Operation<I, O> {
        let answered = output.is_some().then_some(span.end);
        Operation { client: self.number, sent: span.start, answered, input, output }
    }
}

fn config_map(name: &str, workload: &str, value: u64) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": {LABEL: workload}},
        "data": {"value": value.to_string()},
    })
}

/// The objects of all clients.
async fn list_own(client: &Client) -> Result<Vec<Object>> {
    let (namespace, labels) = (NAMESPACE.to_owned(), LABEL.to_owned());
    let options = ListOptions { namespace, labels, ..ListOptions::default() };
    Ok(client.list(config_map_kind(), &options).await?.items)
}

fn config_map_kind() -> &'static Kind {
    <ConfigMap as Typed>::kind()
}

fn value_of(object: &Value) -> Option<u64> {
    object.pointer("/data/value")?.as_str()?.parse().ok()
}

/// Which clients and watchers to run.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadOptions {
    /// Clients that work on objects.
    pub clients: u32,
    /// Watchers of objects.
    pub watchers: u32,
    /// Pause of a client between two calls.
    pub pause: Duration,
    /// Watch pods too?
    pub pods: bool,
    /// Compact the history, and read what is left of it? Only where nobody else needs it.
    pub compact: bool,
}

impl Default for WorkloadOptions {
    fn default() -> Self {
        let pause = Duration::from_millis(10);
        Self { clients: 9, watchers: 3, pause, pods: false, compact: false }
    }
}

#[derive(Debug)]
pub struct RunningClients {
    clients: Group,
    watchers: Group,
}

#[derive(Debug, Default)]
struct Group {
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

impl Group {
    async fn stop(&mut self) {
        self.cancel.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

impl RunningClients {
    /// Starts clients; `client` makes the n-th, `etcd` the n-th of etcd's API, where there is one.
    pub async fn start(
        load: WorkloadOptions,
        seed: u64,
        history: &Arc<History>,
        client: impl Fn(u32) -> Result<Client>,
        etcd: impl Fn(u32) -> Result<Option<Etcd>>,
    ) -> Result<Self> {
        let (mut clients, mut watchers) = (Group::default(), Group::default());
        let revision = client(0)?.list(config_map_kind(), &ListOptions::default()).await?.revision;
        for number in 0..load.watchers {
            let cancel = watchers.cancel.clone();
            // Tasks "watcher": they end when cancelled.
            let watcher =
                watchers::run(number, client(number)?, revision, Arc::clone(history), cancel);
            watchers.tasks.spawn(watcher);
            if let Some(etcd) = etcd(number)? {
                let (history, cancel) = (Arc::clone(history), watchers.cancel.clone());
                watchers.tasks.spawn(watchers::run_etcd(number, etcd, revision, history, cancel));
            }
        }
        if load.pods {
            let (history, cancel) = (Arc::clone(history), watchers.cancel.clone());
            // Task "pod watcher": the same.
            watchers.tasks.spawn(pods::watch(client(1)?, history, cancel));
        }
        if let Some(etcd) = etcd(0)?.filter(|_| load.compact) {
            let (history, cancel) = (Arc::clone(history), clients.cancel.clone());
            // Task "reader of the past": the same.
            clients.tasks.spawn(mvcc::run(etcd, StdRng::seed_from_u64(seed), history, cancel));
        }
        for number in 0..load.clients {
            let worker = Worker {
                number,
                client: client(number)?,
                etcd: etcd(number)?,
                random: StdRng::seed_from_u64(seed.wrapping_mul(1_000_003) + u64::from(number)),
                history: Arc::clone(history),
                pause: load.pause,
            };
            // Tasks "client": they record every failure, and end when cancelled.
            clients.tasks.spawn(work(worker, clients.cancel.clone()));
        }
        Ok(Self { clients, watchers })
    }

    /// Stops the clients; calls on their way are waited for, so that their outcome is known.
    pub async fn stop_clients(&mut self) {
        self.clients.stop().await;
    }

    /// Stops the watchers too.
    pub async fn stop(mut self) {
        self.clients.stop().await;
        self.watchers.stop().await;
    }
}

async fn work(mut worker: Worker, cancel: CancellationToken) {
    while !cancel.is_cancelled() {
        match worker.number % 3 {
            0 => sets::step(&mut worker).await,
            1 if worker.random.random_bool(0.4) => lists::step(&mut worker).await,
            2 if worker.random.random_bool(0.5) => transactions::step(&mut worker).await,
            2 if worker.random.random_bool(0.1) => locks::step(&mut worker).await,
            _ => registers::step(&mut worker).await,
        }
        tokio::time::sleep(worker.pause).await;
    }
}
