//! Healthchecks. Docker never restarts an unhealthy container, so they become readiness probes.

use std::time::Duration;

use serde_json::json;

use super::context::{count, seconds};
use super::process::words;
use super::service::Builder;
use crate::model::{HealthTest, Healthcheck};

/// Docker's defaults.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_RETRIES: u32 = 3;
/// For an image's check. Unlike in Docker, a replica gets no traffic until its first success, and
/// images set intervals of minutes.
const INHERITED_START_INTERVAL: Duration = Duration::from_secs(2);

impl Builder<'_, '_> {
    /// Like [`Self::healthcheck`], for the image's check if the file has no `test`.
    pub fn image_healthcheck(&mut self) -> Option<Duration> {
        let file = self.service.healthcheck.clone().unwrap_or_default();
        let image = self.context.image_config(&self.service.name)?;
        let mut check = image.healthcheck(&file).filter(|_| file.test == HealthTest::Inherited)?;
        if image.deferred {
            let message = "the image's HEALTHCHECK is not run yet, which would replace the pods";
            let name = &self.service.name;
            let remedy = format!("deploy another image, or run `up --force-recreate {name}`");
            self.warn(self.at("image"), message, remedy);
            return None;
        }
        check.start_period.get_or_insert_default();
        check.start_interval.get_or_insert(INHERITED_START_INTERVAL);
        self.healthcheck(Some(&check))
    }

    /// Returns how long after its start Docker would call a failing container unhealthy, at the
    /// latest; none without a check.
    pub fn healthcheck(&mut self, check: Option<&Healthcheck>) -> Option<Duration> {
        let Healthcheck { test, interval, timeout, retries, start_period, start_interval } = check?;
        let command = match test {
            HealthTest::Disabled => return None,
            HealthTest::Inherited if self.context.options.image_configs.is_some() => return None,
            HealthTest::Inherited => {
                let message = "the image's HEALTHCHECK is not run by these manifests, only by `up`";
                self.warn(self.at("healthcheck"), message, "copy its command to healthcheck.test");
                return None;
            }
            HealthTest::Exec(command) => words(command),
            HealthTest::Shell(script) => words(&["/bin/sh".into(), "-c".into(), script.clone()]),
        };
        let interval = interval.unwrap_or(DEFAULT_INTERVAL);
        let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
        let retries = retries.unwrap_or(DEFAULT_RETRIES);
        let probe = |period: Duration, failures: i32| {
            json!({
                "exec": {"command": command},
                "periodSeconds": seconds(period),
                "timeoutSeconds": seconds(timeout),
                "failureThreshold": failures,
            })
        };
        // A pod is unready until its first success anyway, so the start period needs no delay.
        self.container["readinessProbe"] = probe(interval, count(retries));
        let start_interval = start_interval.unwrap_or(DEFAULT_START_INTERVAL);
        if start_period.is_some() && start_interval < interval {
            // Only for the shorter interval: it must never fail, which would kill the container.
            self.container["startupProbe"] = probe(start_interval, i32::MAX);
        }
        self.context.checked.insert(self.service.name.clone());
        let attempts = interval.saturating_add(timeout).saturating_mul(retries);
        Some(attempts.saturating_add(start_period.unwrap_or_default()))
    }
}

#[cfg(test)]
#[path = "health_test.rs"]
mod tests;
