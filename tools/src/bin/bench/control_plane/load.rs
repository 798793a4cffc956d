//! The pod load: concurrent clients create pods, and then wait for the scheduler.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, TryStreamExt as _};
use quorate_testkit::wait_for;

use super::http::Client;
use super::interface::{ControlPlane, Master, PHASE_TIMEOUT, PodApi as _, Stage};
use super::poll;

/// How long a failing creation is repeated, and a pod of the warm-up may wait for a node.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const LONE_PODS: usize = 15;

/// Calls `create` for each number below `count`, from `clients` clients that are spread over the
/// masters. A client repeats a failed call, as it would after a 429 or a change of leader.
pub async fn create_all(
    masters: &[Master],
    count: usize,
    clients: usize,
    create: impl AsyncFn(&Client, usize) -> Result<()>,
) -> Result<()> {
    let next = AtomicUsize::new(0);
    let client = async |master: &Master| loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= count {
            return Ok(());
        }
        if let Err(error) = create(&master.api, number).await {
            eprintln!("  retrying: {error:#}");
            wait_for("a creation", RETRY_TIMEOUT, async || create(&master.api, number).await)
                .await?;
        }
    };
    let clients: FuturesUnordered<_> = masters.iter().cycle().take(clients).map(client).collect();
    clients.try_collect().await
}

pub async fn create_pods<P: ControlPlane>(plane: &P, pods: usize, clients: usize) -> Result<()> {
    let create = async |api: &Client, number| P::Pods::create(api, &format!("pod-{number}")).await;
    create_all(plane.masters(), pods, clients, create).await
}

/// Schedules one pod through each master, which shows that the scheduler is ready.
pub async fn warm_up<P: ControlPlane>(plane: &P, timeout: Duration) -> Result<()> {
    let schedule = async |(number, master): (usize, &Master)| {
        let name = format!("warm-up-{number}");
        let create = async || P::Pods::create(&master.api, &name).await;
        wait_for("the first pod is created", timeout, create).await?;
        let is_bound = async || P::Pods::is_bound(&master.api, &name).await;
        poll::until("the first pod is bound", Instant::now(), timeout, is_bound).await
    };
    try_join_all(plane.masters().iter().enumerate().map(schedule)).await.map(drop)
}

/// The median time from a pod's request until it has a node, in milliseconds. The pods go through the
/// masters in turn.
pub async fn one_at_a_time<P: ControlPlane>(plane: &P) -> Result<f64> {
    let mut times = Vec::new();
    for (number, master) in plane.masters().iter().cycle().take(LONE_PODS).enumerate() {
        let (name, start) = (format!("lone-{number}"), Instant::now());
        P::Pods::create(&master.api, &name).await?;
        let is_bound = async || P::Pods::is_bound(&master.api, &name).await;
        poll::until("the pod is bound", start, RETRY_TIMEOUT, is_bound).await?;
        times.push(start.elapsed().as_secs_f64() * 1e3);
    }
    Ok(quorate_metrics::percentile(&times, 0.5))
}

/// Waits until all pods of the load that began at `start` have reached `stage`.
pub async fn wait_for_pods<P: ControlPlane>(plane: &P, stage: Stage, start: Instant) -> Result<()> {
    let done = async || P::Pods::all_reached(&plane.masters()[0].api, stage).await;
    poll::until(&format!("all pods are {stage}"), start, PHASE_TIMEOUT, done).await
}

/// Checks that every pod of the load and of the warm-up exists and has a node.
pub async fn verify<P: ControlPlane>(plane: &P, pods: usize) -> Result<()> {
    let expected = pods + plane.masters().len();
    let bound = P::Pods::count_bound(&plane.masters()[0].api).await?;
    ensure!(bound == expected, "{bound} pods are bound instead of {expected}");
    Ok(())
}
