//! Backup policy: when a PVC is backed up, and which of its backups are kept.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use serde::{Deserialize, Serialize};

use super::{Backup, annotation};
use crate::schedule::Schedule;

/// Annotation of a PVC or its Namespace: a schedule in the syntax of CronJobs, or [`OFF`].
pub const SCHEDULE: &str = "backup.quorate.dev/schedule";
/// Annotation of a PVC or its Namespace: a [`Keep`].
pub const KEEP: &str = "backup.quorate.dev/keep";
/// The schedule of a PVC that is not backed up.
pub const OFF: &str = "off";

const MAX_SCHEDULE_BYTES: usize = 200;
const MIN_INTERVAL: Duration = Duration::from_secs(60);
const MAX_KEPT: u16 = 1000;

/// The schedule of a PVC.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The annotation's value.
    pub text: String,
    schedule: Schedule,
}

impl Policy {
    /// The PVC's own schedule, or else its namespace's; `None` if it has neither.
    ///
    /// # Errors
    /// If the schedule or the retention is invalid.
    pub fn of(
        claim: &PersistentVolumeClaim,
        namespace: Option<&Namespace>,
    ) -> Result<Option<Self>, String> {
        let namespace = namespace.filter(|_| !is_temporary(claim));
        let Some(text) = inherited(claim, namespace, SCHEDULE).filter(|text| *text != OFF) else {
            return Ok(None);
        };
        Keep::of(claim, namespace)?;
        Self::parse(text).map(Some).map_err(|why| format!("invalid {SCHEDULE}: {why}"))
    }

    fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_SCHEDULE_BYTES {
            return Err(format!("must be at most {MAX_SCHEDULE_BYTES} bytes"));
        }
        let schedule = Schedule::parse(text, None).map_err(|error| error.to_string())?;
        let policy = Self { text: text.to_owned(), schedule };
        if policy.interval(Timestamp::UNIX_EPOCH) < MIN_INTERVAL {
            return Err("must recur, and at most once a minute".into());
        }
        Ok(policy)
    }

    /// The first scheduled time after `time`. An `@every` interval counts from it.
    #[must_use]
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        self.schedule.next_after(time, time)
    }

    /// The time between the next two backups.
    #[must_use]
    pub fn interval(&self, now: Timestamp) -> Duration {
        let between = |next: Timestamp| Some(self.next_after(next)?.duration_since(next));
        self.next_after(now).and_then(between).map_or(Duration::ZERO, |gap| gap.unsigned_abs())
    }
}

/// Whether it is a generic ephemeral volume, or the staging PVC of a move or a restore.
#[must_use]
pub fn is_temporary(claim: &PersistentVolumeClaim) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.any(|owner| ["Pod", "Lease", "PersistentVolumeClaim"].contains(&owner.kind.as_str()))
}

fn inherited<'a>(
    claim: &'a PersistentVolumeClaim,
    namespace: Option<&'a Namespace>,
    name: &str,
) -> Option<&'a str> {
    annotation(&claim.metadata, name).or_else(|| annotation(&namespace?.metadata, name))
}

/// Why the value of [`SCHEDULE`] or [`KEEP`] is invalid. `None` for any other annotation.
#[must_use]
pub fn annotation_error(name: &str, value: &str) -> Option<String> {
    match name {
        SCHEDULE if value != OFF => Policy::parse(value).err(),
        KEEP => Keep::parse(value).err(),
        _ => None,
    }
}

/// Retention, as restic's `--keep-*` flags: the last N backups, and the newest one of each of the
/// last N hours, days, weeks, months and years that have any. Periods are in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keep([u16; 6]);

/// The name of each count of a [`Keep`], and the time format that identifies its periods.
const PERIODS: [(&str, Option<&str>); 6] = [
    ("last", None),
    ("hourly", Some("%F %H")),
    ("daily", Some("%F")),
    ("weekly", Some("%G %V")),
    ("monthly", Some("%Y %m")),
    ("yearly", Some("%Y")),
];

impl Default for Keep {
    fn default() -> Self {
        Self([3, 0, 7, 4, 6, 0])
    }
}

impl Keep {
    /// The PVC's own retention, or else its namespace's, or else the default.
    ///
    /// # Errors
    /// If the annotation is invalid.
    pub fn of(
        claim: &PersistentVolumeClaim,
        namespace: Option<&Namespace>,
    ) -> Result<Self, String> {
        let Some(text) = inherited(claim, namespace, KEEP) else { return Ok(Self::default()) };
        Self::parse(text).map_err(|why| format!("invalid {KEEP}: {why}"))
    }

    /// Parses `last=3,daily=7`.
    ///
    /// # Errors
    /// Says what is expected.
    pub fn parse(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "must be a list such as last=3,daily=7, with last, hourly, daily, weekly, monthly \
                 or yearly once each, and counts from 1 to {MAX_KEPT}"
            )
        };
        let mut counts = [0; 6];
        for item in text.split(',') {
            let (name, count) = item.trim().split_once('=').ok_or_else(invalid)?;
            let index = PERIODS.iter().position(|(known, _)| *known == name).ok_or_else(invalid)?;
            let count = count.parse().ok().filter(|count| (1..=MAX_KEPT).contains(count));
            counts[index] = count.filter(|_| counts[index] == 0).ok_or_else(invalid)?;
        }
        Ok(Self(counts))
    }

    /// The IDs of the backups that expire now that `newest` exists. `all` is sorted newest first.
    /// Those of another series never expire, and neither do those dated after `newest`: a clock was
    /// wrong then or is wrong now.
    #[must_use]
    pub fn expired<'a>(self, all: &'a [Backup], newest: &Backup) -> Vec<&'a str> {
        let mut left = self.0;
        let mut previous: [Option<String>; 6] = Default::default();
        let mut expired = Vec::new();
        // Only the backup that was restored shows that two lines are related.
        let bases: BTreeSet<&str> =
            all.iter().filter(|one| one.lineage.is_some()).map(Backup::line).collect();
        for backup in all {
            if backup.series != newest.series || backup.time.0 > newest.time.0 {
                continue;
            }
            let time = backup.time.0.to_zoned(TimeZone::UTC);
            let mut is_kept =
                backup.id == newest.id || bases.iter().any(|line| line.starts_with(&backup.id));
            for ((left, previous), (_, format)) in left.iter_mut().zip(&mut previous).zip(PERIODS) {
                let period = format.map(|format| time.strftime(format).to_string());
                if *left > 0 && (period.is_none() || period != *previous) {
                    *left -= 1;
                    *previous = period;
                    is_kept = true;
                }
            }
            if !is_kept {
                expired.push(backup.id.as_str());
            }
        }
        expired
    }
}
