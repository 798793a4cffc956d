//! Requests to the leader: annotations of a PVC, from which it creates an Operation, and which it
//! removes when that has finished. Unlike an Operation, they work before cluster version 4.

use std::io::IsTerminal as _;
use std::time::Duration;

use quorate_client::{Client, WriteOptions};
use quorate_objects::Typed as _;
use quorate_objects::k8s_openapi::api::core::v1::PersistentVolumeClaim;
use quorate_objects::own::operation::{Spec, Type};
use quorate_objects::volume_backup::{Record, Stage};
use tokio::time::Instant;

use crate::commands::release::is_older;
use crate::error::{CliError, Result};
use crate::output::progress::Progress;
use crate::terminal;

/// The first release whose masters serve requests.
const FIRST_RELEASE: &str = "0.3.0";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_CONFLICTS: u32 = 10;

/// An earlier master would ignore a request, and the hold of a move or a restore.
pub(super) async fn check_masters(client: &Client) -> Result<()> {
    let statuses = Box::pin(client.statuses()).await;
    let mut reachable = statuses.into_iter().filter_map(|(_, status)| status.ok());
    match reachable.find(|status| is_older(&status.version, FIRST_RELEASE)) {
        Some(old) => Err(CliError::local(format!(
            "the master {} runs release {}, and this command needs {FIRST_RELEASE}; upgrade all \
             masters first",
            old.name, old.version
        ))),
        None => Ok(()),
    }
}

/// A PVC of the cluster.
#[derive(Clone, Copy)]
pub(super) struct Claim<'a> {
    pub client: &'a Client,
    pub namespace: &'a str,
    pub name: &'a str,
}

impl Claim<'_> {
    pub async fn get(self) -> Result<PersistentVolumeClaim> {
        Ok(Box::pin(self.client.get_as(self.namespace, self.name)).await?)
    }

    /// The spec of an operation on it.
    pub fn spec(self, type_: Type) -> Spec {
        Spec { claims: Some(vec![self.name.to_owned()]), ..Spec::of(type_) }
    }

    /// Changes the PVC, starting again if the leader changes it first.
    pub async fn modify(
        self,
        change: impl Fn(&mut PersistentVolumeClaim) -> Result<()>,
    ) -> Result<()> {
        let mut conflicts = 0;
        loop {
            let mut claim = self.get().await?;
            change(&mut claim)?;
            match Box::pin(self.client.update(&claim.to_value()?, &WriteOptions::default())).await {
                Err(error) if error.is_conflict() && conflicts < MAX_CONFLICTS => conflicts += 1,
                updated => return Ok(updated.map(drop)?),
            }
        }
    }

    /// Polls the PVC until it `is_done`.
    pub async fn wait(
        self,
        timeout: Duration,
        is_done: impl Fn(&PersistentVolumeClaim) -> bool,
    ) -> Result<PersistentVolumeClaim> {
        let (start, mut progress) = (Instant::now(), Progress::new());
        loop {
            match self.get().await {
                Ok(claim) if is_done(&claim) => return Ok(claim),
                Ok(claim) => progress.waiting(activity(&record(&claim)?)),
                // The work goes on while the masters are unreachable.
                Err(CliError::Unanswered(why)) => progress.waiting(&why.message),
                Err(error) => return Err(error),
            }
            if start.elapsed() >= timeout {
                return Err(CliError::local(
                    "timed out; the request stays, and `quorate volume list` shows its state",
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) fn record(claim: &PersistentVolumeClaim) -> Result<Record> {
    Record::of(claim).map_err(|error| CliError::local(error.to_string()))
}

/// What the leader is doing for a PVC that has a request.
pub(super) fn activity(record: &Record) -> &'static str {
    match record.job.as_ref().map(|job| job.stage) {
        None => "waiting for other backups and restores",
        Some(Stage::BackingUp) => "backing up",
        Some(Stage::Restoring) => "restoring into a new volume",
        Some(Stage::Swapping) => "replacing the volume",
    }
}

/// Asks the user. `done` completes "nothing was".
pub(super) async fn confirm(question: &str, done: &str) -> Result<()> {
    if !std::io::stdin().is_terminal() {
        return Err(CliError::local(format!("nothing was {done}; confirm with --yes")));
    }
    if !terminal::confirm(question).await {
        return Err(CliError::local(format!("not confirmed; nothing was {done}")));
    }
    Ok(())
}

pub(super) fn new_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
