//! Cluster observer: polls masters, containers and `quorate status` during a run. It queries
//! masters directly, so injected network faults do not hide their state.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_client::Client;
use quorate_client::v1::StatusResponse;
use quorate_testkit::docker;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::evidence::{
    Container, ContainerSample, Evidence, MarkerRead, MasterObservation, StatusSample,
};
use crate::history::{Clock, Nanos};
use crate::target::{Target, has_marker, leads};
use crate::workload::STATEFUL;

/// Interval between status requests to the masters.
const MASTER_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between container listings.
const CONTAINER_POLL_INTERVAL: Duration = Duration::from_millis(1_000);
/// Interval between reads of the marker, and between runs of `quorate status`.
const PROBE_INTERVAL: Duration = Duration::from_millis(1_000);

#[derive(Debug, Default)]
struct Observations {
    masters: Vec<MasterObservation>,
    containers: Vec<ContainerSample>,
    marker_reads: Vec<MarkerRead>,
    statuses: Vec<StatusSample>,
}

type Seen = Arc<Mutex<Observations>>;

#[derive(Debug)]
pub struct Observer {
    seen: Seen,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

impl Observer {
    #[must_use]
    pub fn start(target: &Target, clock: Clock) -> Self {
        let seen = Arc::new(Mutex::new(Observations::default()));
        let cancel = CancellationToken::new();
        let mut tasks = JoinSet::new();
        // Tasks "observer of masters" and "of containers": who does not answer is not seen.
        tasks.spawn(masters(target.clone(), clock, Arc::clone(&seen), cancel.clone()));
        if target.docker {
            tasks.spawn(containers(target.clone(), clock, Arc::clone(&seen), cancel.clone()));
        }
        if target.is_ours() {
            // Tasks "marker reader" and "status reader": what gets no answer is not recorded.
            tasks.spawn(markers(target.clone(), clock, Arc::clone(&seen), cancel.clone()));
            tasks.spawn(statuses(target.clone(), clock, Arc::clone(&seen), cancel.clone()));
        }
        Self { seen, cancel, tasks }
    }

    /// The newest term, and who was last seen leading it.
    #[must_use]
    pub fn leadership(&self) -> (u64, String) {
        let seen = self.seen.lock();
        let term = seen.masters.iter().rev().take(9).map(|observation| observation.term).max();
        let leader = seen.masters.iter().rev().take(30).find(|observation| observation.leads);
        let leader = leader.map_or("nobody", |observation| observation.master.as_str());
        (term.unwrap_or(0), leader.to_owned())
    }

    /// Stops looking, and adds what was seen to what is known from before.
    pub async fn stop(mut self, evidence: &mut Evidence) {
        self.cancel.cancel();
        while self.tasks.join_next().await.is_some() {}
        let mut seen = self.seen.lock();
        evidence.masters.append(&mut seen.masters);
        evidence.containers.append(&mut seen.containers);
        evidence.marker_reads.append(&mut seen.marker_reads);
        evidence.statuses.append(&mut seen.statuses);
    }
}

async fn masters(target: Target, clock: Clock, seen: Seen, cancel: CancellationToken) {
    // One client for as long as the processes stay the same: TLS handshakes are expensive.
    let mut client: Option<(_, Client)> = None;
    while !cancel.is_cancelled() {
        let pids = target.cluster().pids().unwrap_or_default();
        if client.as_ref().is_none_or(|(known, _)| *known != pids) {
            client = target.observer().ok().map(|client| (pids.clone(), client));
        }
        let answers = match &client {
            Some((_, client)) => client.statuses().await,
            None => Vec::new(),
        };
        let statuses = answers.into_iter().filter_map(|(_, status)| status.ok());
        // Its process may have been replaced between the two looks.
        let same = target.cluster().pids().unwrap_or_default() == pids;
        // One that is not admitted, for instance because its disk is gone, tells nothing of the
        // cluster.
        let known = statuses.filter(|status| same && is_admitted(status));
        let pid = |name: &String| pids.get(name).and_then(|pid| u32::try_from(*pid).ok());
        let observations: Vec<_> =
            known.map(|it| observation(&it, clock.now(), pid(&it.name).unwrap_or(0))).collect();
        seen.lock().masters.extend(observations);
        tokio::time::sleep(MASTER_POLL_INTERVAL).await;
    }
}

#[must_use]
pub fn observation(status: &StatusResponse, at: Nanos, pid: u32) -> MasterObservation {
    let (master, term, revision) = (status.name.clone(), status.term, status.revision);
    MasterObservation { at, master, pid, term, leads: leads(status), revision }
}

async fn markers(target: Target, clock: Clock, seen: Seen, cancel: CancellationToken) {
    while !cancel.is_cancelled() {
        let reads = target.masters().into_iter().map(|master| read_marker(&target, clock, master));
        let reads = join_all(reads).await.into_iter().flatten();
        seen.lock().marker_reads.extend(reads);
        cancel.run_until_cancelled(tokio::time::sleep(PROBE_INTERVAL)).await;
    }
}

async fn read_marker(target: &Target, clock: Clock, master: String) -> Option<MarkerRead> {
    let found = has_marker(&target.observer_of(&master).ok()?).await?;
    Some(MarkerRead { at: clock.now(), master, found })
}

async fn statuses(target: Target, clock: Clock, seen: Seen, cancel: CancellationToken) {
    while let Some(sample) = cancel.run_until_cancelled(run_status(&target, clock)).await {
        seen.lock().statuses.extend(sample);
        cancel.run_until_cancelled(tokio::time::sleep(PROBE_INTERVAL)).await;
    }
}

/// Runs `quorate status`; `None` when the truth changed meanwhile, or it printed no report.
async fn run_status(target: &Target, clock: Clock) -> Option<StatusSample> {
    let truth = || {
        let phase =
            Some(target.fault_state()).filter(|fault_state| !fault_state.masters_change)?.phase;
        Some((phase, target.cluster().pids().ok()?, target.masters(), target.down()))
    };
    let (before, from) = (truth()?, clock.now());
    let output = target.cluster().quorate(&["status", "-o", "json"]).await.ok()?;
    let until = clock.now();
    // It exits with 1 when there is no quorum.
    let report: serde_json::Value = serde_json::from_str(&output.stdout).ok()?;
    let (_, _, masters, down) = truth().filter(|after| *after == before)?;
    Some(StatusSample {
        from,
        until,
        health: report["health"].as_str()?.to_owned(),
        tolerance: usize::try_from(report["tolerance"].as_u64()?).ok()?,
        masters,
        down: down.into_iter().collect(),
    })
}

/// Whether a master's status describes the cluster. That of a master on an empty disk does not, nor
/// that of a damaged one on its empty scratch store.
#[must_use]
pub fn is_admitted(status: &StatusResponse) -> bool {
    let is_scratch = !status.damage.is_empty() && status.term == 0;
    !is_scratch && status.members.iter().any(|member| member.name == status.name)
}

async fn containers(target: Target, clock: Clock, seen: Seen, cancel: CancellationToken) {
    while !cancel.is_cancelled() {
        let containers = target.cluster().visible_containers().await;
        let containers = containers.into_iter().map(container).collect();
        let sample = ContainerSample { at: clock.now(), containers };
        seen.lock().containers.push(sample);
        tokio::time::sleep(CONTAINER_POLL_INTERVAL).await;
    }
}

/// All containers of the cluster, as Docker shows them.
pub async fn all_containers(target: &Target) -> anyhow::Result<Vec<Container>> {
    let containers = target.cluster().containers().await?;
    Ok(containers.into_iter().map(container).collect())
}

pub(super) fn container(container: docker::Container) -> Container {
    let label = |name: &str| {
        container.labels.get(&format!("quorate.dev/{name}")).cloned().unwrap_or_default()
    };
    let pod = format!("{}/{}", label("pod-namespace"), label("pod-name"));
    let stateful = label("pod-name").starts_with(&format!("{STATEFUL}-"));
    Container {
        node: label("node"),
        pod_uid: label("pod-uid"),
        pod,
        name: label("container"),
        id: container.id.clone(),
        started_at: container.started_at.clone(),
        running: container.running,
        stateful,
    }
}

#[cfg(test)]
#[path = "observer_test.rs"]
mod tests;
