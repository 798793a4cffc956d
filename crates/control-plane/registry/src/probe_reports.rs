//! The results of the agents' probes of nodes that are not Ready. Kept in memory by every master.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use quorate_objects::pod_network::WITNESSES;

/// Agents repeat a report every second.
const MAX_AGE: Duration = Duration::from_secs(5);
/// Leaves room for the successors of witnesses that have just failed.
const MAX_REPORTS: usize = 4 * WITNESSES;

struct Report {
    at: Instant,
    answers: HashMap<String, bool>,
}

impl Report {
    fn is_fresh(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < MAX_AGE
    }
}

/// The latest report of each witness.
#[derive(Default)]
pub struct ProbeReports(RwLock<HashMap<String, Report>>);

impl ProbeReports {
    /// Records whether each node answers the probes of the node `witness`.
    pub fn record(&self, witness: &str, answers: HashMap<String, bool>, at: Instant) {
        let mut reports = self.0.write();
        reports.retain(|name, report| name != witness && report.is_fresh(at));
        if reports.len() < MAX_REPORTS {
            reports.insert(witness.to_owned(), Report { at, answers });
        }
    }

    /// Whether at least half of the witnesses that report on the node reach it; false if none
    /// reports. One would not do, because the others would keep sending it traffic in vain.
    #[must_use]
    pub fn answers(&self, node: &str, now: Instant) -> bool {
        let (mut reached, mut all) = (0_usize, 0_usize);
        for report in self.0.read().values().filter(|report| report.is_fresh(now)) {
            if let Some(answers) = report.answers.get(node) {
                reached += usize::from(*answers);
                all += 1;
            }
        }
        reached > 0 && reached * 2 >= all
    }
}

#[cfg(test)]
#[path = "probe_reports_test.rs"]
mod tests;
