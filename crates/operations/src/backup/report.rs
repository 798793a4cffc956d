//! Status fields, warnings and metrics of backups.

use std::time::Duration;

use quorate_metrics::{Kind, Sample, Scrape};
use quorate_objects::time;
use quorate_proto::v1::StatusResponse;

use super::{Backups, Target};

/// How late a scheduled backup may be before it is reported.
const GRACE: Duration = Duration::from_secs(900);

impl Backups {
    /// Adds the times of the newest backups, the interval, and warnings to a master's status.
    pub fn report(&self, status: &mut StatusResponse) {
        let (local, master) = (self.local.lock().clone(), &self.master);
        status.last_backup = local.last_success();
        status.last_uploaded_backup =
            self.options.bucket.as_ref().map(|_| self.s3.lock().last_success());
        status.backup_interval_seconds = self.options.interval.as_secs();
        if let Some(error) = local.error {
            status.warnings.push(format!("the last backup of {master} failed: {error}"));
        } else if self.is_overdue() {
            let since = match local.newest {
                Some(name) => format!("the last one is from {}", time::format(name.time)),
                None => "it has none".to_owned(),
            };
            status.warnings.push(format!(
                "a backup of {master} is overdue: {since}; run `quorate backup now`, and check \
                 its log and its clock"
            ));
        }
        // A former leader no longer retries, so its last error says nothing about the present.
        let upload_error = self.s3.lock().error.clone();
        if let Some(error) = upload_error.filter(|_| self.is_leader()) {
            status.warnings.push(format!("the last backup upload of {master} failed: {error}"));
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

    fn is_overdue(&self) -> bool {
        let interval = self.options.interval;
        !interval.is_zero()
            && self.started.elapsed() > GRACE
            && self.age().is_none_or(|age| age > interval.saturating_add(GRACE))
    }
}
