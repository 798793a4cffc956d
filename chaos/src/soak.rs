//! Soak test: saturates a cluster with pod churn, injects no fault, and counts its elections.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use quorate_client::{Client, ClientError, ClientOptions, DeleteOptions, WriteOptions};
use quorate_objects::Typed;
use quorate_testkit::Options;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::interrupt;
use crate::target::Target;

/// Hollow nodes that run the pods.
const HOLLOW: u32 = 100;
/// Pods of one client that exist at a time.
const PODS_PER_CLIENT: u64 = 8;
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
const MAX_PRINTED_FAILURES: u64 = 20;

#[derive(Default)]
struct Counts {
    acknowledged: AtomicU64,
    failed: AtomicU64,
}

impl Counts {
    fn add<T>(&self, result: &Result<T, ClientError>) {
        let count = if result.is_ok() { &self.acknowledged } else { &self.failed };
        let earlier = count.fetch_add(1, Relaxed);
        if let Err(error) = result
            && earlier < MAX_PRINTED_FAILURES
        {
            eprintln!("  a write failed: {error}");
        }
    }
}

/// Prints a line every minute, and returns by how much the Raft term rose. SIGINT and SIGTERM end it
/// early.
///
/// # Errors
/// When the cluster does not come up, a master exits, no write succeeds, or it is interrupted.
pub async fn run(binary: Option<PathBuf>, minutes: u32, clients: u32) -> Result<u64> {
    let interrupted = interrupt::token()?;
    let options = Options { nodes: 0, hollow: HOLLOW, binary, ..Options::default() };
    let target = Target::start(options, None).await?;
    let first_term = settled_term(&target).await?;
    let (counts, mut load) = (Arc::new(Counts::default()), JoinSet::new());
    let mut file = target.cluster().file()?;
    for number in 0..clients {
        file.masters.rotate_left(1);
        let client = Client::from_cluster_file(&file, ClientOptions::default())?;
        // Task "churn": ends with `load`; its failures are counted.
        load.spawn(churn(client, number, Arc::clone(&counts)));
    }
    let (start, mut term) = (Instant::now(), first_term);
    for minute in (1..=minutes).take_while(|_| !interrupted.is_cancelled()) {
        interrupted.run_until_cancelled(sleep_until(start + REPORT_INTERVAL * minute)).await;
        // Masters that are too busy to respond now are asked again at the end.
        term = target.statuses().await?.iter().map(|status| status.term).fold(term, u64::max);
        println!(
            "{} s: {} elections, {} writes acknowledged, {} failed",
            start.elapsed().as_secs(),
            term - first_term,
            counts.acknowledged.load(Relaxed),
            counts.failed.load(Relaxed)
        );
    }
    load.shutdown().await;
    ensure!(counts.acknowledged.load(Relaxed) > 0, "no write was acknowledged");
    let elections = settled_term(&target).await?.saturating_sub(first_term);
    println!("{elections} elections in total");
    ensure!(!interrupted.is_cancelled(), "interrupted before {minutes} minutes had passed");
    Ok(elections)
}

/// The highest term, once all masters respond.
async fn settled_term(target: &Target) -> Result<u64> {
    let term = async || {
        let statuses = target.statuses().await?;
        ensure!(statuses.len() == target.masters().len(), "only {} do", statuses.len());
        Ok(statuses.iter().map(|status| status.term).fold(0, u64::max))
    };
    target.cluster().wait("all masters respond", term).await
}

/// Creates pods without a pause, and deletes the oldest.
async fn churn(client: Client, number: u32, counts: Arc<Counts>) {
    let name = |serial: u64| format!("soak-{number}-{serial}");
    let delete = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    for serial in 0..=u64::MAX {
        let pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name(serial), "namespace": "default"},
            "spec": {"containers": [{"name": "idle", "image": "idle"}]},
        });
        counts.add(&client.create(&pod, &WriteOptions::default()).await);
        if let Some(oldest) = serial.checked_sub(PODS_PER_CLIENT) {
            let kind = <Pod as Typed>::kind();
            counts.add(&client.delete(kind, "default", &name(oldest), &delete).await);
        }
    }
}
