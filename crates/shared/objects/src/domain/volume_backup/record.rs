//! Backup record: what the leader knows about a PVC's backups.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Known, LINEAGE, Lineage, Policy, annotation};

/// The error of an operation that has saved its backup, but found the repository damaged.
pub const VERIFY_FAILED: &str = "the backups failed verification; see `quorate volume list`";

/// How often a repository is checked, and a volume that was empty is looked at again.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
const CHECK_RETRY: Duration = Duration::from_secs(300);
const FIRST_RETRY: Duration = Duration::from_secs(15);
const MAX_RETRY: Duration = Duration::from_secs(3600);

/// A restic snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    /// restic's short ID.
    pub id: String,
    pub time: Time,
    /// Identifies the volume that was read. It changes when the PVC gets another one.
    pub series: String,
    /// The total size of its files, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Absent from backups of release 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
    /// Whether files changed while it was made, so that they may not fit together. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<bool>,
}

impl Backup {
    /// Whether `listed` lacks it, and has no later backup that could have made it expire.
    #[must_use]
    pub fn has_vanished_from(&self, listed: &[Self]) -> bool {
        listed.iter().all(|one| one.id != self.id && one.time.0 <= self.time.0)
    }

    /// The ID of its lineage.
    #[must_use]
    pub fn line(&self) -> &str {
        self.lineage.as_ref().map_or(&self.series, |lineage| &lineage.id)
    }
}

/// A series of backups or a PV, and the space that it takes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Leftover {
    /// `series/ID` or `pv/NAME`.
    pub name: String,
    /// Of a series: the size of its data in the repository, which other series may share.
    pub bytes: Option<u64>,
    /// Of a series: the number of its backups.
    pub backups: u32,
    /// The PVC's present volume descends from it, is backed up, and has a ready pod.
    pub superseded: bool,
}

/// The state of a PVC's backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    /// The PVC's UID, so that a copy of the PVC does not inherit the record.
    pub uid: String,
    /// A hash of the destination that the record describes; empty before the first backup job.
    pub destination: String,
    /// The newest backups that the last job saw, newest first.
    pub backups: Vec<Backup>,
    /// The PV that the newest backup read.
    pub volume: String,
    /// The ID of the last backup before that PV's directory was created anew.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recreated_after: Option<String>,
    /// When the last successful backup began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<Time>,
    /// What went wrong in the last backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// When the repository last passed a verification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_verified: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify_error: Option<String>,
    /// The ID of the last restore request that succeeded or was given up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_error: Option<String>,
    /// Whether the last backup went to S3, NFS or SMB.
    pub off_cluster: bool,
    /// The node that made the last backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether the PVC's pod had a restore hook at the last backup, so that changing files are expected.
    pub has_restore_hook: bool,
    /// The ID of the backup that was last restored, if files changed while it was made. A manual backup clears this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_changed: Option<String>,
    /// restic's ID of the repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// The newest backup that has disappeared from the destination. A manual backup clears this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vanished: Option<Backup>,
    /// When the repository was last checked or verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_check: Option<Time>,
    /// Why that check could not confirm the backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_error: Option<String>,
    /// What `volume prune` has last found: earlier series, and PVs that restores have left.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leftovers: Vec<Leftover>,
    /// Consecutive failed jobs.
    pub failures: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<Time>,
    /// Identifies the destination's settings and the request at the last failure. A change ends
    /// the backoff.
    pub failed_version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<Job>,
}

/// A backup or restore in progress, as its Operation has last reported it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Job {
    /// Random.
    pub id: u32,
    pub started: Time,
    pub stage: Stage,
    /// The ID of the request that it serves; `None` for a scheduled backup.
    pub request: Option<String>,
    /// The workload's pod through which a backup reads the volume; `None` if it has a holder pod.
    pub pod: Option<String>,
    /// The node of the holder pod; `None`: the scheduler's choice.
    pub node: Option<String>,
}

/// What a job is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Stage {
    BackingUp,
    /// Filling the staging PVC.
    Restoring,
    /// The PVC is being bound to the staging PVC's volume. This cannot be cancelled.
    Swapping,
}

impl Record {
    /// This record as that of `claim`. Another PVC of the same name inherits what is known of the
    /// repository, as does `None`, which stands for a deleted PVC.
    #[must_use]
    pub fn for_claim(self, claim: Option<&PersistentVolumeClaim>) -> Self {
        let uid = claim.and_then(|claim| claim.metadata.uid.clone()).unwrap_or_default();
        if self.uid == uid {
            return self;
        }
        Self {
            uid,
            destination: self.destination,
            backups: self.backups,
            volume: self.volume,
            last_verified: self.last_verified,
            verify_error: self.verify_error,
            off_cluster: self.off_cluster,
            node: self.node,
            has_restore_hook: self.has_restore_hook,
            repository: self.repository,
            vanished: self.vanished,
            check_error: self.check_error,
            ..Self::default()
        }
    }

    /// Whether its job is a restore.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.stage != Stage::BackingUp)
    }

    /// Whether a repository may have backups, although [`Self::backups`] is emptied when the destination
    /// changes.
    #[must_use]
    pub fn may_have_backups(&self) -> bool {
        !self.backups.is_empty() || !self.destination.is_empty() || self.check_error.is_some()
    }

    /// Forgets the job in progress and the outcome of restores, for a cluster that was rebuilt.
    pub fn forget_progress(&mut self) {
        (self.job, self.restored, self.restore_error, self.failures) = (None, None, None, 0);
    }

    /// The newest backup of this volume's data, or else the one that it was restored from.
    #[must_use]
    pub fn backup_of(&self, volume: &PersistentVolume) -> Option<&Backup> {
        let (lineage, meta) = (Lineage::of(volume), &volume.metadata);
        let is_unchanged =
            annotation(meta, LINEAGE).is_none() && meta.name.as_ref() == Some(&self.volume);
        let legacy = self.backups.first().filter(|newest| newest.lineage.is_none() && is_unchanged);
        let own = self.backups.iter().find(|one| one.line() == lineage.id);
        own.or(legacy).or_else(|| lineage.base(&self.backups))
    }

    /// [`Self::backup_of`], unless there is a doubt that it can be restored.
    #[must_use]
    pub fn restorable(&self, volume: &PersistentVolume) -> Option<&Backup> {
        self.backup_of(volume).filter(|_| self.verify_error.is_none() && self.check_error.is_none())
    }

    /// What a restore compares the repository with.
    #[must_use]
    pub fn known(&self, volume: Option<&PersistentVolume>) -> Option<Known> {
        let vanished = self.vanished.as_ref().filter(|one| one.has_vanished_from(&self.backups));
        let own = volume.and_then(|volume| self.backup_of(volume)).cloned();
        Some(Known { newest: vanished.or(self.backups.first())?.clone(), own })
    }

    /// Takes over a listing of the repository with this ID, and notices backups that have disappeared.
    pub fn note_listing(&mut self, mut listed: Vec<Backup>, repository: Option<String>) {
        listed.truncate(super::task::MAX_LISTED);
        let is_other =
            self.repository.as_ref().zip(repository.as_ref()).is_some_and(|(old, new)| old != new);
        let gone = self.backups.first().filter(|last| is_other || last.has_vanished_from(&listed));
        let still_gone =
            self.vanished.take().filter(|old| listed.iter().all(|one| one.id != old.id));
        self.vanished = gone.cloned().or(still_gone);
        if gone.is_some() {
            (self.last_success, self.last_verified) = (None, None);
        }
        // Backups of release 0.3 have neither in the repository.
        for backup in &mut listed {
            if let Some(known) = self.backups.iter().find(|old| old.id == backup.id) {
                backup.bytes = backup.bytes.or(known.bytes);
                backup.lineage = backup.lineage.take().or_else(|| known.lineage.clone());
            }
        }
        (self.backups, self.repository) = (listed, repository.or(self.repository.take()));
    }

    /// The time until the next check of the repository; `None` if it has never had a backup.
    #[must_use]
    pub fn until_check(&self, now: Timestamp) -> Option<Duration> {
        let interval = if self.check_error.is_some() { CHECK_RETRY } else { CHECK_INTERVAL };
        let elapsed = self
            .last_check
            .as_ref()
            .and_then(|at| Duration::try_from(now.duration_since(at.0)).ok());
        let is_used =
            !self.backups.is_empty() || self.vanished.is_some() || self.check_error.is_some();
        is_used.then(|| interval.saturating_sub(elapsed.unwrap_or(interval)))
    }

    /// Notes a backup of `volume`, before [`Self::backups`] lists it. A new series on the same PV means
    /// that the data was lost. A requested backup that finds no further loss accepts that.
    pub fn note_series(&mut self, volume: &str, series: &str, is_requested: bool) {
        let is_same = self.volume == volume;
        let lost = self.backups.first().filter(|last| is_same && last.series != series);
        let known = self.recreated_after.take().filter(|_| is_same && !is_requested);
        self.recreated_after = known.or(lost.map(|last| last.id.clone()));
        volume.clone_into(&mut self.volume);
    }

    /// The time until the next scheduled backup. Of missed ones, only one is made up for. A last
    /// backup that lies in the future was dated by a wrong clock, and does not count.
    #[must_use]
    pub fn until_due(&self, policy: &Policy, now: Timestamp) -> Duration {
        let last = self.last_success.as_ref().map(|time| time.0).filter(|last| *last <= now);
        let next = last.and_then(|last| policy.next_after(last));
        let again = last
            .filter(|_| self.backups.is_empty())
            .and_then(|last| last.checked_add(CHECK_INTERVAL).ok());
        let next = next.into_iter().chain(again).min();
        next.and_then(|next| next.duration_since(now).try_into().ok()).unwrap_or_default()
    }

    /// The rest of the backoff after a failed job. `version` is the present
    /// [`Self::failed_version`].
    #[must_use]
    pub fn until_retry(&self, version: &str, now: Timestamp) -> Duration {
        let failed = self.last_failure.as_ref().filter(|_| self.failed_version == version);
        let elapsed = failed.and_then(|at| Duration::try_from(now.duration_since(at.0)).ok());
        let (Some(elapsed), Some(earlier)) = (elapsed, self.failures.checked_sub(1)) else {
            return Duration::ZERO;
        };
        let delay = FIRST_RETRY.saturating_mul(2_u32.saturating_pow(earlier));
        delay.min(MAX_RETRY).saturating_sub(elapsed)
    }
}
