//! The verdict: all findings, and what they mean for the cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_proto::v1;

use crate::control_plane::codes::{CLUSTER_NOT_OBSERVED, NO_LEADER, NO_QUORUM, SPLIT_CLUSTER};
use crate::control_plane::{self, Consensus, QuorumLoss, tolerance, zones};
use crate::model::{Code, Finding, Observations, Section, Severity, Subject};
use crate::{applications, nodes};

/// How many causes a finding lists.
const MAX_CAUSES: usize = 5;

/// The cluster's health in one word. Applications have no part in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    Healthy,
    /// It has a quorum and a critical finding.
    Degraded,
    /// It has no quorum.
    Unavailable,
    /// Nothing is known to have failed, but something could not be observed.
    #[default]
    Unknown,
}

impl Health {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
            Self::Unknown => "unknown",
        }
    }

    /// A name from a later release is `Unknown`.
    #[must_use]
    pub fn from_name(name: &str) -> Self {
        let known = [Self::Healthy, Self::Degraded, Self::Unavailable];
        known.into_iter().find(|one| one.name() == name).unwrap_or(Self::Unknown)
    }
}

/// The output of the rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Verdict {
    pub health: Health,
    /// Whether a majority of the voters responds, and has a leader that serves.
    pub quorum: bool,
    /// How many more voters may fail, whichever they are. It errs on the low side.
    pub tolerance: usize,
    /// Empty when there is none.
    pub leader: String,
    pub term: u64,
    /// In the order of [`Observations::masters`].
    pub masters: Vec<v1::MasterVerdict>,
    /// One per code and subject: the cluster's first, and within a section the most severe first.
    pub findings: Vec<Finding>,
}

impl Verdict {
    /// The verdict of an observer that has no current observations.
    #[must_use]
    pub fn unknown(cause: &str) -> Self {
        let cluster = CLUSTER_NOT_OBSERVED.finding(Subject::cluster(), cause);
        Self { findings: vec![cluster, applications_not_observed(cause)], ..Self::default() }
    }

    #[must_use]
    pub fn has(&self, code: &Code) -> bool {
        self.findings.iter().any(|finding| finding.is(code))
    }

    /// Checks that the cluster keeps a quorum without these masters.
    ///
    /// # Errors
    ///
    /// [`QuorumLoss`] unless the others are known to be able to elect a leader.
    pub fn can_lose(&self, masters: &[&str]) -> Result<(), QuorumLoss> {
        tolerance::check(&self.masters, self.quorum && !self.has(&SPLIT_CLUSTER), masters)
    }
}

impl Extend<Finding> for Verdict {
    /// Adds findings. They can make the health worse, but never better.
    fn extend<I: IntoIterator<Item = Finding>>(&mut self, findings: I) {
        self.findings = merge(std::mem::take(&mut self.findings).into_iter().chain(findings));
        let cluster = self.findings.iter().filter(|one| one.section == Section::Cluster);
        self.health = match (self.health, cluster.map(|one| one.severity).max()) {
            (Health::Healthy | Health::Unknown, Some(Severity::Critical)) => Health::Degraded,
            (Health::Healthy, Some(Severity::Unknown)) => Health::Unknown,
            (health, _) => health,
        };
    }
}

/// Runs all rules.
#[must_use]
pub fn evaluate(seen: &Observations) -> Verdict {
    let consensus = Consensus::of(seen);
    let mut findings = control_plane::findings(seen, &consensus);
    let cached = nodes::findings(seen).into_iter().chain(applications::findings(seen));
    let cached = cached.chain(zones::outages(seen));
    if let Some(reason) = consensus.why_stale(&seen.source) {
        let known = merge(cached.filter(|finding| finding.severity != Severity::Unknown));
        findings.extend(known.into_iter().map(last_known));
        findings.push(applications_not_observed(&reason));
    } else {
        findings.extend(cached);
    }
    let mut verdict = Verdict {
        health: if consensus.quorum { Health::Healthy } else { Health::Unavailable },
        quorum: consensus.quorum,
        tolerance: consensus.tolerance(),
        leader: consensus.leader_name.to_owned(),
        term: consensus.term,
        masters: consensus.masters,
        findings,
    };
    verdict.extend(seen.reported.iter().cloned());
    verdict
}

#[must_use]
pub fn codes() -> Vec<&'static Code> {
    [control_plane::codes::ALL, nodes::codes::ALL, applications::codes::ALL].concat()
}

fn applications_not_observed(reason: &str) -> Finding {
    let cause = format!("the current state of nodes and applications is unknown: {reason}");
    let code = &applications::codes::APPLICATIONS_NOT_OBSERVED;
    code.finding(Subject::cluster(), cause).with_remedy("see the cluster's findings")
}

/// It may be long over, so it is shown but alarms nobody.
fn last_known(finding: Finding) -> Finding {
    let cause = format!("last known state: {}", finding.cause);
    Finding { severity: Severity::Info, cause, ..finding }
}

/// Makes one finding of those with the same code and subject, and sorts the result.
fn merge(findings: impl Iterator<Item = Finding>) -> Vec<Finding> {
    let mut groups = BTreeMap::<_, Vec<Finding>>::new();
    for finding in findings {
        groups.entry((finding.code.clone(), finding.subject.clone())).or_default().push(finding);
    }
    let mut merged: Vec<Finding> = groups.into_values().filter_map(combine).collect();
    // A lost quorum explains most of the rest.
    merged.sort_by_key(|one| {
        (one.section, Reverse(one.severity), Reverse(one.is(&NO_QUORUM) || one.is(&NO_LEADER)))
    });
    merged
}

fn combine(mut group: Vec<Finding>) -> Option<Finding> {
    let severity = group.iter().map(|one| one.severity).max()?;
    let has_one_machine = group.windows(2).all(|pair| pair[0].machine == pair[1].machine);
    group.sort_by(|a, b| a.cause.cmp(&b.cause));
    group.dedup_by(|a, b| a.cause == b.cause);
    let omitted = group.len().saturating_sub(MAX_CAUSES);
    let mut all = group.into_iter().take(MAX_CAUSES).reduce(|earlier, next| {
        let text = if earlier.remedy == next.remedy { earlier.cause } else { earlier.sentence() };
        Finding { cause: format!("{text}; {}", next.cause), ..next }
    })?;
    if omitted > 0 {
        all.cause = format!("{} (and {omitted} more)", all.cause);
    }
    if !has_one_machine {
        all.machine.clear();
    }
    Some(Finding { severity, ..all })
}

impl From<Verdict> for v1::VerdictResponse {
    fn from(verdict: Verdict) -> Self {
        Self {
            health: verdict.health.name().to_owned(),
            quorum: verdict.quorum,
            tolerance: u32::try_from(verdict.tolerance).unwrap_or(0),
            leader: verdict.leader,
            term: verdict.term,
            masters: verdict.masters,
            findings: verdict.findings.into_iter().map(Into::into).collect(),
            ..Self::default()
        }
    }
}

impl From<v1::VerdictResponse> for Verdict {
    fn from(response: v1::VerdictResponse) -> Self {
        Self {
            health: Health::from_name(&response.health),
            quorum: response.quorum,
            tolerance: usize::try_from(response.tolerance).unwrap_or(0),
            leader: response.leader,
            term: response.term,
            masters: response.masters,
            findings: response.findings.into_iter().map(Into::into).collect(),
        }
    }
}

#[cfg(test)]
#[path = "verdict_test.rs"]
mod tests;
