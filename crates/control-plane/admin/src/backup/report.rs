//! Status fields, findings and metrics of backups.

use std::time::Duration;

use quorate_health::Subject;
use quorate_health::control_plane::{codes, own};
use quorate_metrics::{Kind, Sample, Scrape};
use quorate_objects::time;
use quorate_proto::v1::StatusResponse;

use super::{Backups, Target};

impl Backups {
    /// Adds the times of the newest backups, the interval, and findings to a master's status.
    pub fn report(&self, status: &mut StatusResponse) {
        let (local, master) = (self.local.lock().clone(), &self.master);
        status.last_backup = local.last_success();
        status.last_uploaded_backup =
            self.options.bucket.as_ref().map(|_| self.s3.lock().last_success());
        status.backup_interval_seconds = self.options.interval.as_secs();
        let (interval, uptime) = (self.options.interval, self.started.elapsed());
        if let Some(error) = local.error {
            let cause = format!("the last backup of {master} failed: {error}");
            own::report(status, codes::BACKUP_FAILING.finding(Subject::master(master), cause));
        } else if own::is_backup_overdue(interval, uptime, self.age()) {
            let since = match local.newest {
                Some(name) => format!("the last one is from {}", time::format(name.time)),
                None => "it has none".to_owned(),
            };
            let cause = format!("a backup of {master} is overdue: {since}");
            own::report(status, codes::BACKUP_OVERDUE.finding(Subject::master(master), cause));
        }
        // A former leader no longer uploads, so its newest upload says nothing about the present.
        if self.is_leader() {
            self.report_uploads(status);
        } else if let Some(error) = &self.s3.lock().error {
            let cause = format!("{master} could not upload backups if it led: {error}");
            let finding = codes::BACKUP_UPLOAD_FAILING.finding(Subject::master(master), cause);
            own::report(status, finding);
        }
    }

    /// Their subject is the cluster, so that they outlast a change of leader.
    fn report_uploads(&self, status: &mut StatusResponse) {
        let Target { newest, error, .. } = self.s3.lock().clone();
        if let Some(error) = error {
            let cause = format!("the last backup upload of {} failed: {error}", self.master);
            own::report(status, codes::BACKUP_UPLOAD_FAILING.finding(Subject::cluster(), cause));
        }
        let Some(made) = newest.map(|name| name.time) else { return };
        let age = Duration::try_from(time::timestamp().duration_since(made)).unwrap_or_default();
        if own::is_upload_overdue(self.options.interval, self.started.elapsed(), age) {
            let cause = format!("the newest uploaded backup is from {}", time::format(made));
            own::report(status, codes::BACKUP_UPLOAD_OVERDUE.finding(Subject::cluster(), cause));
        }
    }

    /// Adds the backup metrics. The target `s3` is present only with `--backup-url`.
    pub fn write_metrics(&self, scrape: &mut Scrape) {
        let mut targets = vec![("local", self.local.lock().clone())];
        if self.options.bucket.is_some() {
            targets.push(("s3", self.s3.lock().clone()));
        }
        let label = |target: &str| [("target", target.to_owned())];
        scrape.family(
            "quorate_backup_last_success_timestamp_seconds",
            Kind::Gauge,
            "Unix time of the newest verified backup, by target (local or s3); 0 if none is known.",
            targets.iter().map(|(name, target)| Sample(label(name), target.last_success())),
        );
        scrape.family(
            "quorate_backup_failures_total",
            Kind::Counter,
            "Failed backups and uploads, by target.",
            targets.iter().map(|(name, Target { failures, .. })| Sample(label(name), *failures)),
        );
        scrape.gauge(
            "quorate_backup_interval_seconds",
            "Time between scheduled backups; 0 if they are disabled.",
            self.options.interval.as_secs(),
        );
        scrape.gauge(
            "quorate_backup_upload_enabled",
            "Whether this master has --backup-url, and so keeps backups off the cluster's machines.",
            u64::from(self.options.bucket.is_some()),
        );
    }
}
