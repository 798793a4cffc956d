//! Status fields, findings and metrics of backups.

use std::time::Duration;

use quorate_health::Subject;
use quorate_health::control_plane::{codes, own};
use quorate_metrics::{Kind, Sample, Scrape};
use quorate_objects::time;
use quorate_proto::v1::StatusResponse;

use super::{Backups, Target};

const URL_FLAG: &str = "--backup-url=";

impl Backups {
    /// Adds the times of the newest backups, the interval, and findings to a master's status.
    pub fn report(&self, status: &mut StatusResponse) {
        let (local, master) = (self.local.lock().clone(), &self.master);
        status.last_backup = local.last_success();
        let uploads = self.uploads();
        status.last_uploaded_backup = uploads.as_ref().map(Target::last_success);
        self.report_destination(status);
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
        let Some(uploads) = uploads else { return };
        // A former leader no longer uploads, so its newest upload says nothing about the present.
        if self.is_leader() {
            self.report_uploads(uploads, status);
        } else if let Some(error) = &uploads.error {
            let cause = format!("{master} could not upload backups if it led: {error}");
            let finding = codes::BACKUP_UPLOAD_FAILING.finding(Subject::master(master), cause);
            own::report(status, finding);
        }
    }

    /// `None` without a destination.
    fn uploads(&self) -> Option<Target> {
        self.remote().map(|remote| remote.results.lock().clone())
    }

    /// Reports the cluster's destination as the value of the flag, where every release looks for it.
    fn report_destination(&self, status: &mut StatusResponse) {
        let Some(configured) = self.configured.borrow().clone() else { return };
        status.options.retain(|option| !option.starts_with(URL_FLAG));
        status.options.push(format!("{URL_FLAG}{}", configured.url));
        if let Some(flag) = &self.from_flag {
            status.ignored_options.push(format!(
                "{URL_FLAG}{} is ignored: the cluster has {} from `quorate backup enable`",
                flag.url, configured.url
            ));
        }
    }

    /// Their subject is the cluster, so that they outlast a change of leader.
    fn report_uploads(&self, uploads: Target, status: &mut StatusResponse) {
        let Target { newest, error, .. } = uploads;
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

    /// Adds the backup metrics. The target `s3` is present only with a destination.
    pub fn write_metrics(&self, scrape: &mut Scrape) {
        let mut targets = vec![("local", self.local.lock().clone())];
        targets.extend(self.uploads().map(|uploads| ("s3", uploads)));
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
            "Whether this master has a destination in S3, and so keeps backups off the cluster's machines.",
            u64::from(self.remote().is_some()),
        );
    }
}
