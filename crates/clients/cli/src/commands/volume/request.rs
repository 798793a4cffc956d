//! Requests to the leader: an Operation or, for a user who may not create one, an annotation of the PVC,
//! which the leader removes when it is done.

use std::time::Duration;

use quorate_client::{Client, ClientError, Code, WriteOptions};
use quorate_objects::Typed;
use quorate_objects::k8s_openapi::api::core::v1::PersistentVolumeClaim;
use quorate_objects::own::operation::{Operation, Status, Work};
use quorate_objects::own::volume_backup::VolumeBackup;
use quorate_objects::volume_backup::{Record, Stage};
use tokio::time::Instant;

use crate::error::{CliError, Result};
use crate::output::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_CONFLICTS: u32 = 10;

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

    /// The backup record of `found`, or its copy if the user may not read that.
    pub async fn record(self, found: &PersistentVolumeClaim) -> Result<Record> {
        match Box::pin(self.client.get_as::<VolumeBackup>(self.namespace, self.name)).await {
            Ok(object) => Ok(object.status.for_claim(Some(found))),
            Err(error) if error.is_not_found() || is_refusal(&error) => Ok(Record::copy_in(found)),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates an operation. `None` if the user may not, or could not read its outcome.
    pub async fn start(self, work: Work) -> Result<Option<Operation>> {
        let Self { client, namespace, name } = self;
        for kind in [Operation::kind(), VolumeBackup::kind()] {
            if Box::pin(client.get(kind, namespace, name)).await.is_err_and(|it| is_refusal(&it)) {
                return Ok(None);
            }
        }
        let new = Operation::new(namespace, work).to_value()?;
        match Box::pin(client.create(&new, &WriteOptions::default())).await {
            Err(error) if is_refusal(&error) => Ok(None),
            created => Ok(Some(created?.typed()?)),
        }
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

    pub async fn annotate(self, key: &str, value: &str) -> Result<()> {
        let annotate = |claim: &mut PersistentVolumeClaim| {
            claim.metadata.annotations.get_or_insert_default().insert(key.into(), value.into());
            Ok(())
        };
        Box::pin(self.modify(annotate)).await
    }

    /// Waits until the operation has finished.
    pub async fn follow(self, operation: &Operation, timeout: Duration) -> Result<Status> {
        let doing = |now: &Operation| {
            let Status { phase, message, step, .. } = &now.status;
            let text = message.as_deref().or(step.as_deref()).unwrap_or("queued");
            (!phase.is_finished()).then(|| text.to_owned())
        };
        Ok(Box::pin(self.poll(operation.name(), timeout, doing)).await?.status)
    }

    /// Waits until the PVC `is_done`.
    pub async fn wait(
        self,
        timeout: Duration,
        is_done: impl Fn(&PersistentVolumeClaim) -> bool,
    ) -> Result<PersistentVolumeClaim> {
        let doing = |now: &PersistentVolumeClaim| {
            (!is_done(now)).then(|| activity(&Record::copy_in(now)).to_owned())
        };
        Box::pin(self.poll(self.name, timeout, doing)).await
    }

    /// Reads an object for as long as the leader is `doing` something for it.
    async fn poll<T: Typed>(
        self,
        name: &str,
        timeout: Duration,
        doing: impl Fn(&T) -> Option<String>,
    ) -> Result<T> {
        let (start, mut progress) = (Instant::now(), Progress::new());
        loop {
            match self.client.get_as::<T>(self.namespace, name).await.map_err(CliError::from) {
                Ok(now) => match doing(&now) {
                    Some(text) => progress.waiting(&text),
                    None => return Ok(now),
                },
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

/// Whether the masters refuse the kind: to this user, or until an upgrade is finalized.
fn is_refusal(error: &ClientError) -> bool {
    matches!(error.code, Code::PermissionDenied | Code::InvalidArgument)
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

pub(super) fn new_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
