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

impl Builder<'_, '_> {
    /// Returns how long after its start Docker would call a failing container unhealthy, at the
    /// latest; none without a check.
    pub fn healthcheck(&mut self, check: Option<&Healthcheck>) -> Option<Duration> {
        let Healthcheck { test, interval, timeout, retries, start_period, start_interval } = check?;
        let command = match test {
            HealthTest::Disabled => return None,
            HealthTest::Inherited => {
                let message = "the image's HEALTHCHECK is not run";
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
        let attempts = interval.saturating_add(timeout).saturating_mul(retries);
        Some(attempts.saturating_add(start_period.unwrap_or_default()))
    }
}

#[cfg(test)]
#[path = "health_test.rs"]
mod tests;
