//! Invariant checkers, one file per topic. Each reads the [`Evidence`] of a run and reports whether
//! its invariant held, and each has a test with a history that violates it.

mod cluster;
mod guestbook;
mod ordinary;
mod pods;
mod storage;
mod watch;

use serde::{Deserialize, Serialize};

use crate::evidence::Evidence;

/// Maximum number of violations that are listed per invariant.
const MAX_LISTED_VIOLATIONS: usize = 20;

/// A machine that wakes a sleeper this late, in milliseconds, may do the same to masters and agents,
/// whose time-outs are not much longer: what comes of it is no fault of theirs.
pub(crate) const STALL_MS: u64 = 300;

/// What became of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// Everything that was looked at agrees.
    #[serde(rename = "kept")]
    Held,
    /// Broken, and how.
    Violated(Vec<String>),
    /// The search ran out of time or memory.
    NotDecided(Vec<String>),
    /// The run has no evidence for or against it.
    NotChecked,
}

/// An invariant with what became of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub name: String,
    /// The invariant, in one sentence.
    pub promise: String,
    pub outcome: Outcome,
    /// How many things were looked at.
    pub checked: usize,
    /// In which steps; `None` when it is not judged step by step.
    #[serde(default)]
    pub steps: Option<Steps>,
    /// The slowest request or finding, or the longest gap in a stream, for invariants that measure it.
    #[serde(default, rename = "longestWaitMs", skip_serializing_if = "Option::is_none")]
    pub longest_wait_ms: Option<u64>,
}

/// How many steps were judged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Steps {
    pub judged: usize,
    /// Skipped, because they failed while the test machine was stalled.
    pub stalled: usize,
}

impl Verdict {
    /// What was looked at, in words.
    #[must_use]
    pub fn extent(&self) -> String {
        let checked = self.checked;
        if let Some(wait) = self.longest_wait_ms {
            return format!("{checked} checked; longest wait {wait} ms");
        }
        match self.steps {
            None => format!("{checked} checked"),
            Some(Steps { judged, stalled: 0 }) => format!("{checked} checked in {judged} steps"),
            Some(Steps { judged, stalled }) => format!(
                "{checked} checked in {judged} steps; {stalled} skipped: the machine stalled"
            ),
        }
    }

    /// Adds the verdict on the same invariant in a later window: the worst outcome stays.
    pub fn add(&mut self, later: Self, window: usize) {
        use Outcome::{Held, NotChecked, NotDecided, Violated};
        let named = |texts: Vec<String>| -> Vec<String> {
            texts.into_iter().map(|text| format!("window {window}: {text}")).collect()
        };
        self.checked += later.checked;
        self.longest_wait_ms = self.longest_wait_ms.max(later.longest_wait_ms);
        if let Some(later) = later.steps {
            let steps = self.steps.get_or_insert_default();
            steps.judged += later.judged;
            steps.stalled += later.stalled;
        }
        let sum = match (std::mem::replace(&mut self.outcome, NotChecked), later.outcome) {
            (Violated(texts), Violated(more)) => Violated([texts, named(more)].concat()),
            (Violated(texts), _) => Violated(texts),
            (_, Violated(more)) => Violated(named(more)),
            (NotDecided(texts), NotDecided(more)) => NotDecided([texts, named(more)].concat()),
            (NotDecided(texts), _) => NotDecided(texts),
            (_, NotDecided(more)) => NotDecided(named(more)),
            (NotChecked, NotChecked) => NotChecked,
            _ => Held,
        };
        self.outcome = sum;
    }
}

/// What a checker has found.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    checked: usize,
    violations: Vec<String>,
    not_decided: Vec<String>,
    steps: Option<Steps>,
    longest_wait_ms: Option<u64>,
}

impl Findings {
    fn count_check(&mut self) {
        self.checked += 1;
    }

    /// Runs the checks of one step. A stall of the test machine can explain a failure but not a
    /// success, so the step is skipped only if the machine stalled and a check failed.
    fn step(&mut self, late_ms: u64, check: impl FnOnce(&mut Self)) {
        let mut step = Self::default();
        check(&mut step);
        let steps = self.steps.get_or_insert_default();
        if late_ms >= STALL_MS && !step.violations.is_empty() {
            steps.stalled += 1;
            return;
        }
        steps.judged += 1;
        self.checked += step.checked;
        self.violations.append(&mut step.violations);
    }

    fn violation(&mut self, text: String) {
        self.violations.push(text);
    }

    /// Looks at one thing, which is a violation unless `kept`.
    fn expect(&mut self, kept: bool, text: impl FnOnce() -> String) {
        self.count_check();
        if !kept {
            self.violation(text());
        }
    }
}

/// An invariant and its checker.
struct Invariant {
    name: &'static str,
    description: &'static str,
    check: fn(&Evidence, &mut Findings),
}

impl Invariant {
    fn findings(&self, evidence: &Evidence) -> Findings {
        let mut findings = Findings::default();
        (self.check)(evidence, &mut findings);
        findings
    }
}

const INVARIANTS: &[Invariant] = &[
    storage::linearizable::REGISTERS,
    storage::linearizable::TRANSACTIONS,
    storage::linearizable::SETS,
    storage::linearizable::LISTS,
    storage::writes::ACKNOWLEDGED,
    storage::writes::REJECTED,
    watch::ORDERED,
    watch::UNIQUE,
    watch::RELIABLE,
    watch::ATOMIC,
    watch::RESUMABLE,
    watch::BOOKMARKS,
    watch::PREVIOUS,
    storage::mvcc::STABLE_READS,
    storage::mvcc::COMPACTION,
    storage::replicas::INVARIANT,
    cluster::one_cluster::INVARIANT,
    cluster::status::INVARIANT,
    cluster::health::NAMED,
    cluster::health::TOLERANCE,
    cluster::health::HEALED,
    cluster::health::CALM,
    cluster::operators::WRITES,
    cluster::operators::NAMES,
    cluster::operators::SETTINGS,
    cluster::operators::BACKUP,
    cluster::operators::ADMISSION,
    cluster::operators::MEMBERS,
    cluster::operators::SAFE_SWAPS,
    cluster::operators::STABLE_ROLES,
    cluster::raft::ONE_LEADER,
    cluster::raft::ELECTIONS,
    cluster::raft::MONOTONIC,
    cluster::raft::FENCING,
    storage::locks::FENCED,
    storage::locks::LEASES,
    pods::placement::ONE_NODE,
    pods::placement::OVERCOMMIT,
    pods::placement::IDENTITY,
    pods::batch::JOBS,
    pods::batch::CRON,
    pods::restarts::INVARIANT,
    pods::traffic::INVARIANT,
    pods::flows::INVARIANT,
    pods::placement::ORPHANS,
    ordinary::UNNOTICED,
    ordinary::EXACTLY_ONCE,
    ordinary::WATCH,
    ordinary::POD_STREAMS,
    guestbook::database::ROWS,
    guestbook::database::DIRECTORIES,
    guestbook::outages::INVARIANT,
    cluster::processes::EXITS,
    cluster::processes::PANICS,
    cluster::convergence::INVARIANT,
];

/// The name of the invariant whose number of checks is that of the lasting faults.
pub const FAULTS_NAMED: &str = cluster::health::NAMED.name;

/// Checks every invariant.
#[must_use]
pub fn check(evidence: &Evidence) -> Vec<Verdict> {
    INVARIANTS.iter().map(|invariant| verdict(invariant, evidence)).collect()
}

/// Was any invariant broken?
#[must_use]
pub fn any_violation(verdicts: &[Verdict]) -> bool {
    verdicts.iter().any(|verdict| matches!(verdict.outcome, Outcome::Violated(_)))
}

fn verdict(invariant: &Invariant, evidence: &Evidence) -> Verdict {
    conclude(invariant, invariant.findings(evidence))
}

fn conclude(invariant: &Invariant, findings: Findings) -> Verdict {
    let outcome = if !findings.violations.is_empty() {
        Outcome::Violated(shortened(findings.violations))
    } else if !findings.not_decided.is_empty() {
        Outcome::NotDecided(shortened(findings.not_decided))
    } else if findings.checked == 0 {
        Outcome::NotChecked
    } else {
        Outcome::Held
    };
    Verdict {
        name: invariant.name.to_owned(),
        promise: invariant.description.to_owned(),
        outcome,
        checked: findings.checked,
        steps: findings.steps,
        longest_wait_ms: findings.longest_wait_ms,
    }
}

fn shortened(mut texts: Vec<String>) -> Vec<String> {
    let total = texts.len();
    if total > MAX_LISTED_VIOLATIONS {
        texts.truncate(MAX_LISTED_VIOLATIONS);
        texts.push(format!("… and {} more", total - MAX_LISTED_VIOLATIONS));
    }
    texts
}

#[cfg(test)]
fn violations(invariant: &Invariant, evidence: &Evidence) -> Vec<String> {
    invariant.findings(evidence).violations
}

/// The running container of the pod `default/UID`.
#[cfg(test)]
fn container(uid: &str, node: &str) -> crate::evidence::Container {
    crate::evidence::Container {
        id: format!("container-{uid}"),
        node: node.into(),
        pod_uid: uid.into(),
        pod: format!("default/{uid}"),
        name: "web".into(),
        started_at: "t1".into(),
        running: true,
        stateful: false,
    }
}

#[cfg(test)]
#[path = "invariants_test.rs"]
mod tests;
