//! Failover test: kills the leading master, and times the next write and the next binding.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use futures::stream::{FuturesUnordered, StreamExt as _};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::timeout;

use super::http::Client;
use super::interface::{ControlPlane, PodApi};
use super::poll;

const FAILOVER_TIMEOUT: Duration = Duration::from_secs(120);
/// A request that reached a master without a leader can hang for seconds, so another one is sent
/// after this time. The first stays in flight.
const HEDGE_DELAY: Duration = Duration::from_millis(150);

/// Times from SIGKILL.
pub struct Gaps {
    /// Until the creation of a pod is acknowledged.
    pub write: Duration,
    /// Until that pod has a node.
    pub bound: Duration,
}

pub async fn measure<P: ControlPlane>(plane: &P) -> Result<Gaps> {
    let mut survivors: Vec<_> = plane.masters().iter().collect();
    let leader = survivors.remove(plane.leader().await?);
    let survivors: Vec<&Client> = survivors.into_iter().map(|master| &master.api).collect();
    let killed = Instant::now();
    for pid in &leader.pids {
        kill(Pid::from_raw(*pid), Signal::SIGKILL)?;
    }
    let (api, name) = first_write::<P::Pods>(&survivors, killed).await?;
    let write = killed.elapsed();
    let is_bound = async || P::Pods::is_bound(api, &name).await;
    poll::until("the next pod is bound", killed, FAILOVER_TIMEOUT, is_bound).await?;
    Ok(Gaps { write, bound: killed.elapsed() })
}

/// Creates pods through the survivors in turn. Returns the first that is acknowledged, and by whom.
async fn first_write<'a, A: PodApi>(
    survivors: &[&'a Client],
    killed: Instant,
) -> Result<(&'a Client, String)> {
    let mut attempts = FuturesUnordered::new();
    let mut last_error = anyhow!("no response");
    let in_time = |_: &_| killed.elapsed() < FAILOVER_TIMEOUT;
    for (number, api) in survivors.iter().copied().cycle().enumerate().take_while(in_time) {
        let name = format!("failover-{number}");
        attempts.push(async move { A::create(api, &name).await.map(|()| (api, name)) });
        match timeout(HEDGE_DELAY, attempts.next()).await {
            Ok(Some(Ok(created))) => return Ok(created),
            Ok(Some(Err(error))) => {
                last_error = error;
                poll::pause(killed).await;
            }
            Ok(None) | Err(_) => {}
        }
    }
    Err(last_error.context("no write succeeded after the leader's death"))
}
