//! Health history: the masters' verdicts during lasting faults and after them, and their
//! notifications.

use serde::{Deserialize, Serialize};

use crate::history::Nanos;

/// Codes that report a past event, and are meant to outlast its cause.
/// Three faults that kill one container count as a crash loop.
const PAST_EVENTS: [&str; 4] =
    ["MasterRepaired", "PossibleDataLoss", "OperationFailed", "ContainerCrashing"];

/// What the masters have reported about the cluster's health.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HealthHistory {
    pub faults: Vec<LastingFault>,
    pub healed: Vec<Healed>,
    pub calm: Option<Calm>,
    /// All requests to the receiver, which exists from the start of the calm period.
    pub notifications: Vec<Notification>,
}

/// A finding above the severity `info`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reported {
    pub code: String,
    /// The name of its subject.
    pub subject: String,
    pub cause: String,
}

/// One master's verdict.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VerdictSample {
    pub at: Nanos,
    pub master: String,
    pub tolerance: u32,
    pub findings: Vec<Reported>,
}

/// A finding that one master must report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expected {
    pub master: String,
    /// Any of these.
    pub codes: Vec<String>,
    /// About any of these processes. The empty name is the cluster's.
    pub subjects: Vec<String>,
}

impl Expected {
    fn matches(&self, finding: &Reported) -> bool {
        // A hollow agent appends a number to its name for each of its nodes.
        let agent = finding.subject.rsplit_once('-').map(|(agent, _)| agent);
        let is_subject = |name: &String| *name == finding.subject || agent == Some(name.as_str());
        self.codes.contains(&finding.code) && self.subjects.iter().any(is_subject)
    }
}

/// The only fault of a cluster, held until it was named or its deadline had passed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LastingFault {
    pub title: String,
    pub from: Nanos,
    pub deadline: Nanos,
    pub expected: Vec<Expected>,
    /// The most masters that could still fail without the loss of the quorum.
    pub tolerance: u32,
    /// Findings from before the fault, which cannot name it.
    pub before: Vec<Reported>,
    /// Verdicts while it was active, in order of time for each master.
    pub samples: Vec<VerdictSample>,
}

impl LastingFault {
    /// When an expected finding was first reported, if that was before the deadline.
    #[must_use]
    pub fn named_at(&self, expected: &Expected) -> Option<Nanos> {
        let names = |it: &Reported| expected.matches(it) && !self.before.contains(it);
        let mut samples = self.samples.iter().filter(|it| it.master == expected.master);
        let first = samples.find(|it| it.findings.iter().any(names))?;
        (first.at <= self.deadline).then_some(first.at)
    }

    /// The first expected finding that was not reported in time.
    #[must_use]
    pub fn missing(&self) -> Option<&Expected> {
        self.expected.iter().find(|expected| self.named_at(expected).is_none())
    }
}

/// The last verdicts of a wait for all findings to end.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Healed {
    /// What preceded the wait.
    pub after: String,
    pub samples: Vec<VerdictSample>,
    /// Why the other masters gave no verdict.
    pub errors: Vec<String>,
}

impl Healed {
    /// What should be gone, and is not.
    #[must_use]
    pub fn leftovers(&self) -> Vec<String> {
        let mut left = self.errors.clone();
        for VerdictSample { master, findings, .. } in &self.samples {
            let current = findings.iter().filter(|it| !PAST_EVENTS.contains(&it.code.as_str()));
            left.extend(current.map(|it| format!("{master} reports {}: {}", it.code, it.cause)));
        }
        left
    }
}

/// A period with a receiver, before the first fault.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Calm {
    pub until: Nanos,
    /// The longest stall of the test machine in it, in milliseconds.
    pub late_ms: u64,
}

/// A request to the receiver.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Notification {
    pub at: Nanos,
    pub body: String,
}
