//! End-to-end test of fairness: one user floods the leader over 2,000 connections while another's
//! latency is measured. It needs an idle machine; `make suite NAME=guards` runs it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Config};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use quorate_testkit::{Options, TestCluster};
use serde_json::json;
use tokio::task::JoinSet;

use crate::support::ClusterExt as _;

const CONNECTIONS: usize = 2_000;
/// ConfigMaps in each user's namespace.
const OBJECTS: usize = 100;
/// Requests of the other user, and the pause after each.
const SAMPLES: usize = 300;
const PAUSE: Duration = Duration::from_millis(20);
const MAX_P99: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Flood {
    /// Connections that have had a response.
    connected: AtomicUsize,
    served: AtomicUsize,
    refused: AtomicUsize,
    stop: AtomicBool,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures latency under load; `make suite NAME=guards` runs it"]
async fn a_flood_starves_nobody() -> Result<()> {
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files, files)?;
    let options = Options { nodes: 0, hollow: 3, ..Options::default() };
    let cluster = Box::pin(TestCluster::start(options)).await?;
    let leader = cluster.leader().await?;
    let flooder = Box::pin(add_user(&cluster, &leader, "flooder")).await?;
    let other = connect(Box::pin(add_user(&cluster, &leader, "other")).await?)?;
    let before = cluster.status_of(&leader).await?;

    let flood = Arc::<Flood>::default();
    let shared = Arc::clone(&flood);
    // On a runtime of its own, so that the measured requests do not wait for its tasks here.
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(run_flood(flooder, shared))
    });
    let measured = Box::pin(measure(&cluster, &other, &flood)).await;
    let during = cluster.status_of(&leader).await;
    flood.stop.store(true, Relaxed);
    thread.join().ok().context("the flood panicked")??;

    let (latencies, during) = (measured?, during?);
    let (median, p99) = (latencies[SAMPLES / 2], latencies[SAMPLES * 99 / 100]);
    let (served, refused) = (flood.served.load(Relaxed), flood.refused.load(Relaxed));
    println!(
        "other user: median {median:.1?}, p99 {p99:.1?}; flood: {served} served, {refused} 429"
    );
    ensure!(served > SAMPLES, "only {served} requests of the flood were served");
    ensure!(p99 < MAX_P99, "the other user's p99 is {p99:?}");
    ensure!(during.nodes_ready == before.nodes_ready, "{} nodes are Ready", during.nodes_ready);
    for master in cluster.file()?.masters {
        let term = cluster.status_of(&master.name).await?.term;
        ensure!(term == before.term, "{}: term {} became {term}", master.name, before.term);
    }
    Ok(())
}

/// Adds a user who may edit the namespace of that name, and returns a configuration for `master`.
async fn add_user(cluster: &TestCluster, master: &str, name: &str) -> Result<Config> {
    let mut manifests = format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: {name}}}\n");
    for number in 0..OBJECTS {
        let metadata = json!({"name": format!("c{number}"), "namespace": name});
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        manifests += &format!("---\n{map}\n");
    }
    cluster.apply(&manifests).await?;
    let masters = cluster.file()?.masters;
    let url = &masters.iter().find(|one| one.name == master).context("no such master")?.url;
    let add = ["user", "add", name, "--role", "edit", "-n", name, "--server", url];
    let kubeconfig = Kubeconfig::from_yaml(&cluster.ok(&add).await?)?;
    let mut config =
        Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    config.default_retry = false;
    let api = connect(config.clone())?;
    cluster.wait("the user's role", async || Ok(request(&api, 0).await?)).await?;
    Ok(config)
}

/// A client with a connection of its own.
fn connect(config: Config) -> Result<Api<ConfigMap>> {
    Ok(Api::default_namespaced(kube::Client::try_from(config)?))
}

/// Even requests list the namespace, and odd ones write an object.
async fn request(api: &Api<ConfigMap>, number: usize) -> kube::Result<()> {
    if number.is_multiple_of(2) {
        // Undecoded, to leave the CPUs to the masters.
        let list = kube::core::Request::new(api.resource_url()).list(&ListParams::default());
        let list = list.map_err(kube::Error::BuildRequest)?;
        return Box::pin(api.clone().into_client().request_text(list)).await.map(drop);
    }
    let patch = Patch::Merge(json!({"data": {"key": rand::random::<u64>().to_string()}}));
    let name = format!("c{}", number / 2 % OBJECTS);
    Box::pin(api.patch(&name, &PatchParams::default(), &patch)).await.map(drop)
}

/// Each connection sends its next request as soon as it has a response, and ignores `Retry-After`.
async fn run_flood(config: Config, flood: Arc<Flood>) -> Result<()> {
    let mut connections = JoinSet::new();
    for first in 0..CONNECTIONS {
        let (api, flood) = (connect(config.clone())?, Arc::clone(&flood));
        connections.spawn(async move {
            let mut is_new = true;
            for number in first..=usize::MAX {
                let counter = match request(&api, number).await {
                    Ok(()) => &flood.served,
                    Err(kube::Error::Api(status)) if status.code == 429 => &flood.refused,
                    // Conflicts and timeouts are the flooder's own problem.
                    Err(_) => continue,
                };
                counter.fetch_add(1, Relaxed);
                flood.connected.fetch_add(std::mem::take(&mut is_new).into(), Relaxed);
            }
        });
        tokio::task::yield_now().await;
    }
    while !flood.stop.load(Relaxed) {
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// The sorted latencies of requests that are sent once all connections of the flood are open.
async fn measure(
    cluster: &TestCluster,
    api: &Api<ConfigMap>,
    flood: &Flood,
) -> Result<Vec<Duration>> {
    let all_connected = async || {
        let connected = flood.connected.load(Relaxed);
        ensure!(connected == CONNECTIONS, "{connected} connections");
        Ok(())
    };
    cluster.wait_within("the flood is connected", CONNECT_TIMEOUT, all_connected).await?;
    let mut latencies = Vec::new();
    for number in 0..SAMPLES {
        let start = Instant::now();
        request(api, number).await.context("a request of the other user failed")?;
        latencies.push(start.elapsed());
        tokio::time::sleep(PAUSE).await;
    }
    latencies.sort();
    Ok(latencies)
}
