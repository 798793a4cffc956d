//! Scale benchmark (`make bench-scale`): three real masters, many nodes and thirty pods per node.
//! It runs first with nodes that are only registered, where pods are just created and bound, then
//! with hollow nodes, which report them as running.
//!
//! It measures pod throughput, CPU time per process, API latency under load, the leader's memory,
//! the cost of a Deployment rollout, and the scheduling gap after the leader is killed. Prints a
//! table per cluster size and writes JSON.

mod registered;
mod rollout;
mod usage;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate_client::{Client, ListOptions, WriteOptions};
use quorate_metrics::percentile;
use quorate_objects::{Kind, kinds};
use quorate_testkit::{Options, TestCluster, wait_for};
use quorate_tools::driver::{self, Results};
use serde_json::{Value, json};
use usage::CpuUsage;

/// Pods in one namespace: what one list answers.
const PER_NAMESPACE: usize = 3_000;
const PODS_PER_NODE: usize = 30;
/// Interval between API latency probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// Delay before retrying a creation that failed or has an unknown outcome.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Interval between checks for pending pods.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Numbers of hollow nodes; each has 30 pods
    #[arg(long, value_delimiter = ',', default_value = "100,1000")]
    nodes: Vec<u32>,
    /// Number of concurrent pod creation requests
    #[arg(long, default_value_t = 256)]
    clients: usize,
    /// Skip the phase with nodes that are only registered and run no pods
    #[arg(long)]
    only_running: bool,
    /// Replicas of the Deployment for the rollout test; 0 skips this test
    #[arg(long, default_value_t = 1_000)]
    rollout: usize,
    /// Timeout of each phase, in seconds
    #[arg(long, default_value_t = 600)]
    limit: u64,
    /// File for the results, as JSON
    #[arg(long, default_value = "bench-scale.json")]
    json: PathBuf,
}

pub async fn run(args: &Args) -> Result<()> {
    let work = async |steps: &mut Steps| Box::pin(measure(args, steps)).await;
    driver::run("scale", Some(args.json.as_path()), Steps::default(), work).await
}

async fn measure(args: &Args, steps: &mut Steps) -> Result<()> {
    for nodes in &args.nodes {
        let step = Box::pin(step(*nodes, args)).await.with_context(|| format!("{nodes} nodes"))?;
        // A larger step may exhaust the memory, and get this process killed.
        eprintln!("{step}");
        steps.0.push(step);
    }
    Ok(())
}

/// The figures of each cluster size.
#[derive(Default)]
struct Steps(Vec<Value>);

impl Results for Steps {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn to_json(&self) -> Value {
        json!({"masters": 3, "steps": self.0})
    }
}

impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.0 {
            writeln!(f, "{} nodes, {} pods", step["nodes"], step["pods"])?;
            for (name, value) in step.as_object().into_iter().flatten() {
                writeln!(f, "  {name:<50}{value:>8}")?;
            }
        }
        Ok(())
    }
}

async fn step(nodes: u32, args: &Args) -> Result<Value> {
    let limit = Duration::from_secs(args.limit);
    let mut figures = json!({"nodes": nodes, "pods": usize::try_from(nodes)? * PODS_PER_NODE});
    if !args.only_running {
        add(&mut figures, registered::measure(nodes, args.clients, limit).await?);
    }
    add(&mut figures, running(nodes, args).await?);
    Ok(figures)
}

/// Adds figures to others.
fn add(figures: &mut Value, more: Value) {
    if let (Some(figures), Value::Object(more)) = (figures.as_object_mut(), more) {
        figures.extend(more);
    }
}

/// With hollow nodes, which run the pods.
async fn running(nodes: u32, args: &Args) -> Result<Value> {
    let limit = Duration::from_secs(args.limit);
    let begin = Instant::now();
    let options = Options { nodes: 0, hollow: nodes, insecure: true, ..Options::default() };
    let cluster = TestCluster::start(options).await?;
    let client = cluster.client()?;
    let ready = async || {
        let ready = cluster.status().await?.nodes_ready;
        ensure!(ready >= nodes, "{ready} of {nodes} nodes are ready");
        Ok(())
    };
    wait_for("every node is ready", limit, ready).await?;
    let up = begin.elapsed();

    let pods = usize::try_from(nodes)? * PODS_PER_NODE;
    create_namespaces(&client, pods).await?;
    let leader = cluster.leader().await?;
    let small = cluster.status_of(&leader).await?.resident_bytes;
    let probes = Probes::start(cluster.client()?);
    let before = CpuUsage::now(&cluster)?;
    let writes = cluster.status().await?.revision;
    let start = Instant::now();
    let created = create_all(&cluster, pods, args.clients, pod).await?;
    let bound = until_none(&client, "spec.nodeName=", start, limit).await?;
    let running = until_none(&client, "status.phase!=Running", start, limit).await?;
    let spent = CpuUsage::now(&cluster)?.since(&before);
    let writes = cluster.status().await?.revision - writes;
    let probed = probes.stop().await?;

    // On a machine that is too busy for heartbeats it may have changed: the figures show it.
    let same = cluster.leader().await? == leader;
    let leader = cluster.leader().await?;
    let memory = cluster.status_of(&leader).await?.resident_bytes;
    let rolled = match args.rollout {
        0 => json!({}),
        replicas => rollout::measure(&cluster, replicas, limit).await?,
    };
    let gap = leader_loss(&cluster, &leader).await?;
    let mut figures = json!({
        "same_leader_all_the_time": same,
        "cluster_up_seconds": up.as_secs_f64().round(),
        "created_per_second": per_second(pods, created),
        "created_and_bound_per_second": per_second(pods, bound),
        "created_to_running_per_second": per_second(pods, running),
        "running_after_seconds": running.as_secs_f64().round(),
        "store_writes_per_pod": rounded((writes - probed.writes) as f64 / pods as f64),
        "single_object_p50_ms": percentile(&probed.single, 0.5),
        "single_object_p99_ms": percentile(&probed.single, 0.99),
        "single_object_calls_failed": probed.failed,
        "list_of_namespace_p50_ms": percentile(&probed.lists, 0.5),
        "list_of_namespace_p99_ms": percentile(&probed.lists, 0.99),
        "leader_resident_mb": memory / 1_000_000,
        "leader_resident_kb_per_pod": memory.saturating_sub(small) / 1000 / pods as u64,
        "leader_killed_to_next_bound_ms": millis(gap),
    });
    add(&mut figures, spent.figures("", &leader, pods));
    add(&mut figures, rolled);
    Ok(figures)
}

fn per_second(pods: usize, time: Duration) -> f64 {
    (pods as f64 / time.as_secs_f64()).round()
}

fn millis(time: Duration) -> f64 {
    (time.as_secs_f64() * 1e3).round()
}

/// With two places behind the point.
fn rounded(number: f64) -> f64 {
    (number * 100.0).round() / 100.0
}

async fn create_namespaces(client: &Client, pods: usize) -> Result<()> {
    for number in 0..pods.div_ceil(PER_NAMESPACE) {
        create_namespace(client, &namespace(number)).await?;
    }
    Ok(())
}

async fn create_namespace(client: &Client, name: &str) -> Result<()> {
    let value = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    client.create(&value, &WriteOptions::default()).await?;
    Ok(())
}

fn namespace(number: usize) -> String {
    format!("scale-{number}")
}

fn pod(namespace: &str, name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": namespace, "name": name, "labels": {"app": namespace}},
        "spec": {"containers": [{"name": "main", "image": "scale:1", "resources": {
            "requests": {"cpu": "100m", "memory": "64Mi"},
        }}]},
    })
}

/// A Deployment of pods with this spec.
fn deployment(namespace: &str, name: &str, replicas: usize, spec: &Value) -> Value {
    let labels = json!({"app": name});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"namespace": namespace, "name": name},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    })
}

/// Creates all pods through the leader. Returns how long that took.
async fn create_all(
    cluster: &TestCluster,
    pods: usize,
    clients: usize,
    pod: fn(&str, &str) -> Value,
) -> Result<Duration> {
    let leader = cluster.leader().await?;
    let client = Arc::new(cluster.client_of(&leader, Duration::from_secs(60))?);
    let next = Arc::new(AtomicUsize::new(0));
    let start = Instant::now();
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..clients {
        let (client, next) = (Arc::clone(&client), Arc::clone(&next));
        tasks.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= pods {
                    return Ok::<(), anyhow::Error>(());
                }
                let value = pod(&namespace(number / PER_NAMESPACE), &format!("pod-{number}"));
                create(&client, &value).await?;
            }
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(start.elapsed())
}

/// Creates a pod; on a machine that is too busy for heartbeats the leader may change meanwhile.
async fn create(client: &Client, value: &Value) -> Result<()> {
    let start = Instant::now();
    let mut again = false;
    loop {
        match client.create(value, &WriteOptions::default()).await {
            Ok(_) => return Ok(()),
            // An attempt whose outcome is unknown may have been the one.
            Err(error) if again && error.is_already_exists() => return Ok(()),
            Err(error)
                if (error.outcome_unknown() || error.retryable())
                    && start.elapsed() < Duration::from_secs(60) =>
            {
                again = true;
            }
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Waits until no pod matches the field selector. Returns the time since `start`.
async fn until_none(
    client: &Client,
    fields: &str,
    start: Instant,
    limit: Duration,
) -> Result<Duration> {
    let options =
        ListOptions { fields: fields.to_owned(), limit: 1, stale: true, ..ListOptions::default() };
    loop {
        // A stale read may miss the last pods that were created, so none is asked for twice.
        if client.list(&kinds::POD, &options).await?.items.is_empty() {
            let fresh = ListOptions { stale: false, ..options.clone() };
            if client.list(&kinds::POD, &fresh).await?.items.is_empty() {
                return Ok(start.elapsed());
            }
        }
        if start.elapsed() > limit {
            bail!("there are still pods with {fields} after {limit:?}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// API latencies measured by the probes, in whole milliseconds.
#[derive(Default)]
struct ProbeStats {
    single: Vec<f64>,
    lists: Vec<f64>,
    /// Calls on single objects that failed.
    failed: u64,
    /// Of the probes themselves.
    writes: u64,
}

/// Asks the API for single objects and lists, all the time.
struct Probes {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<Result<ProbeStats>>,
}

impl Probes {
    fn start(client: Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut probed = ProbeStats { writes: 1, ..ProbeStats::default() };
            let kind: &'static Kind = &kinds::CONFIG_MAP;
            let value = json!({"apiVersion": "v1", "kind": "ConfigMap",
                               "metadata": {"namespace": "default", "name": "probe"},
                               "data": {"count": "0"}});
            client.create(&value, &WriteOptions::default()).await?;
            for round in 0_u64.. {
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
                let start = Instant::now();
                if round % 2 == 0 {
                    let got = client.get(kind, "default", "probe").await;
                    probed.failed += u64::from(got.is_err());
                } else {
                    let mut value = value.clone();
                    value["data"]["count"] = json!(round.to_string());
                    // What is refused or lost shows in its time.
                    let updated = client.update(&value, &WriteOptions::default()).await;
                    probed.failed += u64::from(updated.is_err());
                    probed.writes += 1;
                }
                probed.single.push(millis(start.elapsed()));
                if round % 50 == 0 {
                    let start = Instant::now();
                    let options = ListOptions { namespace: namespace(0), ..ListOptions::default() };
                    client.list(&kinds::POD, &options).await?;
                    probed.lists.push(millis(start.elapsed()));
                }
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
            Ok(probed)
        });
        Self { stop, task }
    }

    async fn stop(self) -> Result<ProbeStats> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await?
    }
}

/// Kills the leader, and creates pods until one of them is bound. Returns the time between.
async fn leader_loss(cluster: &TestCluster, leader: &str) -> Result<Duration> {
    let client = cluster.client()?;
    cluster.signal(leader, nix::sys::signal::Signal::SIGKILL)?;
    let start = Instant::now();
    let value = pod("default", "after");
    loop {
        match client.create(&value, &WriteOptions::default()).await {
            Ok(_) => break,
            // An attempt whose outcome is unknown may have been the one.
            Err(error) if error.reason == "AlreadyExists" => break,
            Err(error) if start.elapsed() > Duration::from_secs(60) => return Err(error.into()),
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
    loop {
        let pod = client.get(&kinds::POD, "default", "after").await?;
        if pod.value["spec"]["nodeName"].is_string() {
            return Ok(start.elapsed());
        }
        ensure!(start.elapsed() < Duration::from_secs(60), "no pod is bound after 60 s");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
