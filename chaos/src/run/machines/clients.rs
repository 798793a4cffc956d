//! Clients outside the machines: writers that sign the guestbooks, the pod watcher, and an observer
//! of the masters.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use quorate_client::Client;
use quorate_testkit::http::{self, HttpError};
use quorate_testkit::machines::address;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::guestbook::{PROJECTS, Project};
use crate::evidence::{AcknowledgedRow, Evidence, MasterObservation};
use crate::meter::CallKind;
use crate::plan::MACHINES;
use crate::report::{self, LeaderTerm};
use crate::run::observer::observation;
use crate::workload::{History, watch_pods};

/// Timeout for connecting, and again for the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause of each writer between entries, and of the observer between status requests.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Shared {
    history: Arc<History>,
    next_row: AtomicU64,
    acknowledged: Mutex<Vec<AcknowledgedRow>>,
    masters: Mutex<Vec<MasterObservation>>,
}

#[derive(Debug)]
pub(super) struct Clients {
    shared: Arc<Shared>,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

impl Clients {
    /// Starts one writer for each project and machine.
    pub(super) fn start(client: &Client, history: Arc<History>) -> Self {
        let (cancel, mut tasks) = (CancellationToken::new(), JoinSet::new());
        // Tasks "pod watcher", "observer of masters" and "writer": none can fail, and all end when
        // cancelled.
        tasks.spawn(watch_pods(client.clone(), Arc::clone(&history), cancel.clone()));
        let shared = Arc::new(Shared {
            history,
            next_row: AtomicU64::new(1),
            acknowledged: Mutex::default(),
            masters: Mutex::default(),
        });
        tasks.spawn(observe_masters(client.clone(), Arc::clone(&shared), cancel.clone()));
        for (project, machine) in targets() {
            let (shared, cancel) = (Arc::clone(&shared), cancel.clone());
            tasks.spawn(async move {
                while !cancel.is_cancelled() {
                    // Failures are expected during faults, and the meter has counted this one.
                    drop(shared.write(project, machine).await);
                    sleep(INTERVAL).await;
                }
            });
        }
        Self { shared, cancel, tasks }
    }

    /// Signs each guestbook through each machine.
    pub(super) async fn write_everywhere(&self) -> Result<()> {
        for (project, machine) in targets() {
            let written = self.shared.write(project, machine).await;
            written.with_context(|| format!("{} through {machine}", project.name))?;
        }
        Ok(())
    }

    /// The newest term, and its leader.
    pub(super) fn leadership(&self) -> (u64, String) {
        let masters = self.shared.masters.lock();
        let leader = masters.iter().filter(|seen| seen.leads).max_by_key(|seen| seen.term);
        leader.map_or((0, "nobody".to_owned()), |seen| (seen.term, seen.master.clone()))
    }

    /// Adds what the clients have recorded to `evidence`, and returns the leaders that they saw.
    pub(super) async fn stop(mut self, evidence: &mut Evidence) -> Vec<LeaderTerm> {
        self.cancel.cancel();
        while self.tasks.join_next().await.is_some() {}
        self.shared.history.move_into(evidence);
        evidence.guestbook.acknowledged = std::mem::take(&mut *self.shared.acknowledged.lock());
        report::leaders(&self.shared.masters.lock())
    }
}

fn targets() -> impl Iterator<Item = (Project, &'static str)> {
    PROJECTS.into_iter().flat_map(|project| MACHINES.map(|machine| (project, machine)))
}

impl Shared {
    async fn write(&self, project: Project, machine: &str) -> Result<()> {
        let address = SocketAddr::from((address(machine)?, project.port));
        let row = self.next_row.fetch_add(1, Ordering::Relaxed);
        let History { clock, meter, .. } = &*self.history;
        let sent = clock.now();
        let result = http::post_form(address, "/", &format!("text={row}"), REQUEST_TIMEOUT).await;
        let at = clock.now();
        let kind = match &result {
            Ok(()) => CallKind::Answered,
            Err(HttpError::Connect(_)) => CallKind::Refused,
            Err(HttpError::Answer(_)) => CallKind::Unknown,
        };
        meter.count(sent, at, kind);
        result?;
        let project = project.name.to_owned();
        self.acknowledged.lock().push(AcknowledgedRow { project, row, at });
        Ok(())
    }
}

/// For the report's timeline only: without process IDs, the checkers cannot use the observations.
async fn observe_masters(client: Client, shared: Arc<Shared>, cancel: CancellationToken) {
    while let Some(answers) = cancel.run_until_cancelled(client.statuses()).await {
        let statuses = answers.into_iter().filter_map(|(_, status)| status.ok());
        let clock = shared.history.clock;
        shared.masters.lock().extend(statuses.map(|status| observation(&status, clock.now(), 0)));
        sleep(INTERVAL).await;
    }
}
