//! A probe's results during one step, and the check of its limits. The check holds at any moment, so a
//! drill can stop at once.

use std::time::Duration;

use super::plan::{Amount, Probe};
use crate::history::Nanos;

/// The share of requests that may exceed `max-latency`.
const SLOW_SHARE: Amount = Amount::Percent(5.0);
const MAX_FAILURE_TIMES: usize = 1_000;

#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub requests: usize,
    pub errors: usize,
    slow: usize,
    pub slowest: Duration,
    pub first_error: Option<String>,
    /// When the first failed requests were sent.
    pub failure_times: Vec<Nanos>,
    /// When the earliest and the latest failed request were sent.
    pub failing: Option<(Nanos, Nanos)>,
    /// When the latest successful request was sent.
    pub last_success: Option<Nanos>,
}

impl Tally {
    pub fn add(&mut self, probe: &Probe, sent: Nanos, took: Duration, result: Result<(), String>) {
        self.requests += 1;
        let Err(error) = result else {
            self.slowest = self.slowest.max(took);
            self.slow += usize::from(probe.max_latency.is_some_and(|limit| took > limit));
            self.last_success = self.last_success.max(Some(sent));
            return;
        };
        self.errors += 1;
        self.first_error.get_or_insert(error);
        self.failure_times.extend((self.errors <= MAX_FAILURE_TIMES).then_some(sent));
        let (first, last) = self.failing.unwrap_or((sent, sent));
        self.failing = Some((first.min(sent), last.max(sent)));
    }

    /// The time from the first failed request to the last.
    pub fn recovery(&self) -> Duration {
        Duration::from_nanos(self.failing.map_or(0, |(first, last)| last - first))
    }

    /// The limit that is exceeded. Percentages refer to the requests of a step that takes `planned`, or
    /// to those so far if they are more.
    pub fn violation(&self, probe: &Probe, planned: Duration) -> Option<String> {
        self.too_many_errors(probe, planned).or_else(|| self.too_slow(probe, planned))
    }

    fn total(&self, probe: &Probe, planned: Duration) -> usize {
        self.requests.max(planned.div_duration_f64(probe.interval()) as usize)
    }

    pub fn too_many_errors(&self, probe: &Probe, planned: Duration) -> Option<String> {
        let total = self.total(probe, planned);
        let (errors, first) = (self.errors, self.first_error.as_deref().unwrap_or_default());
        if let Some(limit) = error_limit(probe).filter(|limit| errors as f64 > limit.of(total)) {
            let requests = self.requests;
            return Some(format!(
                "{errors} of {requests} requests failed, and max-errors is {limit}; the first: {first}"
            ));
        }
        let limit = probe.max_recovery.filter(|limit| self.recovery() > *limit)?;
        Some(format!(
            "requests still failed after max-recovery, {limit:?}; the first of {errors}: {first}"
        ))
    }

    fn too_slow(&self, probe: &Probe, planned: Duration) -> Option<String> {
        let limit = probe
            .max_latency
            .filter(|_| self.slow as f64 > SLOW_SHARE.of(self.total(probe, planned)))?;
        let (slow, slowest) = (self.slow, self.slowest.as_millis());
        Some(format!(
            "{slow} requests, over {SLOW_SHARE}, took longer than max-latency, {limit:?}; the slowest {slowest} ms"
        ))
    }
}

/// Without a limit on either errors or recovery, no request may fail.
fn error_limit(probe: &Probe) -> Option<Amount> {
    probe.max_errors.or(probe.max_recovery.is_none().then_some(Amount::Count(0)))
}

pub fn describe(probe: &Probe) -> String {
    let limits = [
        error_limit(probe).map(|limit| format!("errors up to {limit}")),
        probe.max_latency.map(|limit| format!("95% of responses within {limit:?}")),
        probe.max_recovery.map(|limit| format!("recovery within {limit:?}")),
    ];
    limits.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::plan::DrillPlan;

    /// One character per 100 ms of a step of 10 s: `x` fails, and `s` takes a second.
    fn judge(limits: &str, requests: &str) -> Option<String> {
        let text = format!(
            "probes: [{{name: a, tcp: {{service: a}}, {limits}}}]\nsteps: [{{fault: kill-pod}}]"
        );
        let probe = DrillPlan::parse(&text).unwrap().probes.remove(0);
        let mut tally = Tally::default();
        for (index, request) in requests.chars().enumerate() {
            let took = Duration::from_millis(if request == 's' { 1_000 } else { 1 });
            let result = if request == 'x' { Err("refused".to_owned()) } else { Ok(()) };
            tally.add(&probe, index as u64 * 100_000_000, took, result);
        }
        tally.violation(&probe, Duration::from_secs(10))
    }

    #[test]
    fn each_limit_holds_up_to_its_value() {
        let cases = [
            ("", "..", ".x", "1 of 2 requests failed, and max-errors is 0; the first: refused"),
            ("max-errors: 2", "x.x", "x.xx", "max-errors is 2"),
            ("max-errors: 3%", "xxx", "xxxx", "max-errors is 3%"),
            ("max-recovery: 300ms", "xxxx....", "x...x", "after max-recovery, 300ms"),
            ("max-latency: 500ms", "sssss", "ssssss", "6 requests, over 5%"),
        ];
        for (limits, within, beyond, expected) in cases {
            assert_eq!(judge(limits, within), None, "{limits}");
            assert!(judge(limits, beyond).is_some_and(|text| text.contains(expected)), "{limits}");
        }
    }
}
