//! The metrics of `/metrics/cluster` about volume backups, and about PVCs that have none.

use quorate_metrics::{Kind, Sample, Scrape};
use quorate_objects::volume_protection::{Protection, reason};

fn labels(claim: &Protection) -> [(&'static str, String); 2] {
    [("namespace", claim.namespace.clone()), ("persistentvolumeclaim", claim.name.clone())]
}

pub(super) fn write(scrape: &mut Scrape, claims: &[Protection]) {
    let tracked = || claims.iter().filter(|claim| claim.scheduled || claim.last_backup.is_some());
    scrape.family(
        "quorate_volume_backup_last_success_timestamp_seconds",
        Kind::Gauge,
        "Unix time of a PVC's last backup; 0 if it has a schedule but no backup yet.",
        tracked().map(|claim| Sample(labels(claim), claim.last_backup.unwrap_or_default())),
    );
    scrape.family(
        "quorate_volume_backup_last_verification_timestamp_seconds",
        Kind::Gauge,
        "Unix time at which a PVC's backups last passed a verification; 0 if they never have.",
        tracked().map(|claim| Sample(labels(claim), claim.last_verified.unwrap_or_default())),
    );
    let problems = claims.iter().filter_map(|claim| {
        let [namespace, name] = labels(claim);
        let why = ("reason", reason(claim.problem.as_ref()?).to_owned());
        Some(Sample([namespace, name, why], 1_u8))
    });
    let help = "What needs attention in a PVC's backups: Failed, Overdue, VerifyFailed, \
                CheckFailed, Vanished, Lost, Deleting, RestoredChanged, \
                Recreated, InvalidPolicy, Restoring or RestoreFailed.";
    scrape.family("quorate_volume_backup_problem", Kind::Gauge, help, problems);
    scrape.family(
        "quorate_volume_unprotected",
        Kind::Gauge,
        "Whether a PVC has neither a replica nor a backup, unless its schedule is off.",
        claims.iter().map(|claim| Sample(labels(claim), u8::from(claim.unprotected))),
    );
}

#[cfg(test)]
#[path = "volumes_test.rs"]
mod tests;
