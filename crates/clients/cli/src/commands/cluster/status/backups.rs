//! Backups in the status report: whether any are kept off the cluster's machines, and the state of
//! the PVCs.

use quorate_client::v1::StatusResponse;
use quorate_health::Observations;
use quorate_objects::own::volume_backup::records;
use quorate_objects::time;
use quorate_objects::volume_protection::{Summary, assess, claims};

use super::report::Report;

/// The `--backup-url` of the first master that has one.
pub fn url(answers: &[&StatusResponse]) -> Option<String> {
    let mut options = answers.iter().flat_map(|answer| &answer.options);
    options.find_map(|option| option.strip_prefix("--backup-url=")).map(str::to_owned)
}

/// `None` unless PVCs, PVs and namespaces could be listed.
pub fn volumes(seen: &Observations) -> Option<Summary> {
    Some(Summary::of(&assess(
        seen.claims.known()?.iter().map(|it| &**it),
        seen.volumes.known()?.iter().map(|it| &**it),
        seen.namespaces.known()?.iter().map(|it| &**it),
        records(seen.volume_backups.known()?.iter().map(|it| &**it)),
        seen.now,
    )))
}

fn age(made: i64, now: i64) -> String {
    time::duration(now.saturating_sub(made).max(0))
}

/// The line `Backup:`.
pub fn cluster_line(report: &Report, now: i64) -> String {
    let mut line = match report.last_backup {
        Some(made) => format!("verified {} ago", age(made, now)),
        None => "none yet".to_owned(),
    };
    if report.masters.iter().all(|master| master.backup_interval_seconds == 0) {
        line.push_str(" (scheduled backups are off)");
    }
    match (&report.backup_url, report.last_uploaded_backup) {
        (None, _) => format!("{line}; none is kept off the cluster's machines"),
        (Some(url), Some(made)) => format!("{line}; the newest in {url} is {} old", age(made, now)),
        (Some(url), None) => format!("{line}; no master reports an upload to {url}"),
    }
}

/// The line `Volumes:`; `None` in a cluster without PVCs.
pub fn volume_line(summary: &Summary, now: i64) -> Option<String> {
    let mut line = format!("{} of {} backed up", summary.backed_up, claims(summary.total));
    if let Some(made) = summary.oldest_backup {
        line.push_str(&format!(", the least recent {} ago", age(made, now)));
    }
    if summary.unprotected_count > 0 {
        let count = summary.unprotected_count;
        line.push_str(&format!("; {count} with neither a replica nor a backup"));
    }
    (summary.total > 0).then_some(line)
}

#[cfg(test)]
#[path = "backups_test.rs"]
mod tests;
