//! The health of a PVC's backups, for `status`, the dashboard and metrics.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim};

use super::{Policy, RESTORE_OPERATION, Record, is_temporary};
use crate::domain::{storage, volume_access, volume_identity};

/// A backup is overdue if it has not succeeded one interval after its time, within these bounds.
const MIN_GRACE: Duration = Duration::from_secs(600);
const MAX_GRACE: Duration = Duration::from_secs(6 * 3600);

/// What needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The schedule or the retention cannot be read.
    InvalidPolicy(String),
    Restoring,
    RestoreFailed(String),
    /// The ID of the last backup of the earlier data.
    Recreated(String),
    Failed(String),
    Overdue,
    VerifyFailed(String),
    /// Its volume is missing or stale; with the remedies.
    Lost(String),
    /// It is terminating; with the command that saves its data.
    Deleting(String),
    CheckFailed(String),
    /// The ID of the newest backup that has disappeared.
    Vanished(String),
    /// The ID of the restored backup, during which files changed.
    RestoredChanged(String),
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidPolicy(why) => write!(f, "not backed up: {why}"),
            Self::Restoring => write!(f, "being restored"),
            Self::RestoreFailed(why) => write!(f, "the restore failed and will be retried: {why}"),
            Self::Failed(why) => write!(f, "the last backup failed: {why}"),
            Self::Recreated(id) => write!(
                f,
                "its directory was recreated after backup {id}, so its data may be lost; restore \
                 with --backup {id}, or accept the present data with `quorate volume backup`"
            ),
            Self::Lost(text) => f.write_str(text),
            Self::Deleting(command) => write!(
                f,
                "it is deleted once its pods have stopped; to save its data, run `{command}` first"
            ),
            Self::CheckFailed(why) => write!(f, "its backups could not be confirmed: {why}"),
            Self::Vanished(id) => write!(
                f,
                "backup {id} has disappeared from the destination; bring the repository back, or accept \
                 that with `quorate volume backup`"
            ),
            Self::RestoredChanged(id) => write!(
                f,
                "files changed while the restored backup {id} was made, so a database in it may be \
                 corrupt; check the data, and accept it with `quorate volume backup`"
            ),
            Self::Overdue => write!(f, "the backup is overdue"),
            Self::VerifyFailed(why) => write!(f, "the backups failed verification: {why}"),
        }
    }
}

/// The PVC's most important problem.
#[must_use]
pub fn problem(
    claim: &PersistentVolumeClaim,
    record: Record,
    volume: Option<&PersistentVolume>,
    namespace: Option<&Namespace>,
    now: Timestamp,
) -> Option<Problem> {
    if record.is_restoring() || volume_access::hold_of(claim) == Some(RESTORE_OPERATION) {
        return Some(record.restore_error.map_or(Problem::Restoring, Problem::RestoreFailed));
    }
    let meta = &claim.metadata;
    let command = |verb: &str| {
        let [namespace, name] =
            [&meta.namespace, &meta.name].map(|it| it.as_deref().unwrap_or_default());
        format!("quorate volume {verb} -n {namespace} {name}")
    };
    if let Some(loss) = volume.and_then(volume_identity::loss) {
        let caveat = if record.backups.is_empty() { " (no backup is known)" } else { "" };
        let (restore, accept) = (command("restore"), command("accept-loss"));
        return Some(Problem::Lost(format!("{loss}; run `{restore}`{caveat}, or `{accept}`")));
    }
    if meta.deletion_timestamp.is_some() && volume.is_some() && !is_temporary(claim) {
        return Some(Problem::Deleting(command("backup")));
    }
    if let Some(id) = &record.recreated_after
        && storage::volume_of(claim) == Some(record.volume.as_str())
    {
        return Some(Problem::Recreated(id.clone()));
    }
    let policy = match Policy::of(claim, namespace) {
        Err(why) => return Some(Problem::InvalidPolicy(why)),
        Ok(policy) => policy.filter(|_| storage::volume_of(claim).is_some()),
    };
    let is_overdue = policy.as_ref().is_some_and(|policy| is_overdue(claim, &record, policy, now));
    // Nothing retries a failed manual backup, whose error the command has shown.
    let failed = record.error.filter(|_| policy.is_some()).map(Problem::Failed);
    failed
        .or(record.verify_error.map(Problem::VerifyFailed))
        .or(record.check_error.map(Problem::CheckFailed))
        .or(record.vanished.map(|backup| Problem::Vanished(backup.id)))
        .or(is_overdue.then_some(Problem::Overdue))
        .or(record.restored_changed.map(Problem::RestoredChanged))
}

fn is_overdue(
    claim: &PersistentVolumeClaim,
    record: &Record,
    policy: &Policy,
    now: Timestamp,
) -> bool {
    let first = record.job.as_ref().map(|job| &job.started);
    let due = match &record.last_success {
        Some(last) => policy.next_after(last.0),
        None => first.or(claim.metadata.creation_timestamp.as_ref()).map(|time| time.0),
    };
    let late = due.and_then(|due| Duration::try_from(now.duration_since(due)).ok());
    late.is_some_and(|late| late > policy.interval(now).clamp(MIN_GRACE, MAX_GRACE))
}
