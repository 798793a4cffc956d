//! The health of a PVC's backups, for `status`, the dashboard and metrics.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};

use super::{Policy, RESTORE, Record, Stage, annotation};
use crate::domain::storage;

/// A backup is overdue if it has not succeeded one interval after its time, within these bounds.
const MIN_GRACE: Duration = Duration::from_secs(600);
const MAX_GRACE: Duration = Duration::from_secs(6 * 3600);

/// What needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The schedule, the retention or the record cannot be read.
    InvalidPolicy(String),
    Restoring,
    RestoreFailed(String),
    /// The ID of the last backup of the earlier data.
    Recreated(String),
    Failed(String),
    Overdue,
    VerifyFailed(String),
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
                "its directory was created anew after backup {id}, so its data may be lost; restore \
                 with --backup {id}, or accept the present data with `quorate volume backup`"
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
    namespace: Option<&Namespace>,
    now: Timestamp,
) -> Option<Problem> {
    let record = match Record::of(claim) {
        Ok(record) => record,
        Err(error) => return Some(Problem::InvalidPolicy(error.to_string())),
    };
    let is_restoring = record.job.as_ref().is_some_and(|job| job.stage != Stage::BackingUp);
    if is_restoring || annotation(&claim.metadata, RESTORE).is_some() {
        return Some(record.restore_error.map_or(Problem::Restoring, Problem::RestoreFailed));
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
        .or(is_overdue.then_some(Problem::Overdue))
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
