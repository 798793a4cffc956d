//! Run report: the terminal summary, `report.html`, `report.json`, `junit.xml`, and the files needed
//! to check the run again (`evidence.json`) or repeat it (`plan.yaml`).

mod drill;
mod junit;
mod page;
mod timeline;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

pub use self::drill::{Cause, DrillReport, ProbeSeries};
use crate::evidence::{Evidence, MasterObservation};
use crate::faults::InjectedFault;
use crate::history::Nanos;
use crate::invariants::{Outcome, Verdict, any_violation};
use crate::meter::{Bucket, coarser};
use crate::plan::Plan;

/// Maximum number of time buckets in a report.
const MAX_BUCKETS: usize = 4_000;
/// Maximum number of master observations that are carried over to the next window.
const MAX_CARRIED_OBSERVATIONS: usize = 200;

/// A run, judged.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub seed: u64,
    /// What was to be broken.
    pub plan: Plan,
    /// Version of the harness, and of the binary it was built with.
    pub version: String,
    pub masters: Vec<String>,
    pub nodes: Vec<String>,
    pub seconds: u64,
    /// What was broken.
    pub faults: Vec<InjectedFault>,
    /// Throughput, latency, errors.
    pub buckets: Vec<Bucket>,
    pub bucket_ms: u64,
    /// Number of windows that were judged.
    pub windows: usize,
    /// Was it ended early, by a signal?
    pub interrupted: bool,
    /// Who led, and when.
    pub leaders: Vec<LeaderTerm>,
    /// Why the run could not be carried through.
    pub error: Option<String>,
    /// What became of the invariants.
    pub verdicts: Vec<Verdict>,
    /// Set for a drill, whose `plan` has no steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<DrillReport>,
}

/// One leader's term, as observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaderTerm {
    pub term: u64,
    pub leader: String,
    pub from: Nanos,
    pub until: Nanos,
}

/// Terms, in order, from what masters said of themselves.
#[must_use]
pub fn leaders(observations: &[MasterObservation]) -> Vec<LeaderTerm> {
    let mut leader_terms: Vec<LeaderTerm> = Vec::new();
    for seen in observations.iter().filter(|observation| observation.leads) {
        let known = leader_terms.iter_mut().rev().take(8);
        let mut known = known.filter(|r| r.term == seen.term && r.leader == seen.master);
        if let Some(leader_term) = known.next() {
            leader_term.until = seen.at;
        } else {
            let (term, leader) = (seen.term, seen.master.clone());
            leader_terms.push(LeaderTerm { term, leader, from: seen.at, until: seen.at });
        }
    }
    leader_terms
}

/// What the next window must know of this one to judge terms: when each leader was seen, and
/// what every master said last.
#[must_use]
pub fn remember(observations: &[MasterObservation]) -> Vec<MasterObservation> {
    let mut last: BTreeMap<(&str, u64), &MasterObservation> = BTreeMap::new();
    for seen in observations.iter().filter(|seen| seen.leads) {
        last.insert((&seen.master, seen.term), seen);
    }
    let newest: BTreeMap<&str, &MasterObservation> =
        observations.iter().map(|seen| (seen.master.as_str(), seen)).collect();
    let mut all: Vec<MasterObservation> =
        last.into_values().chain(newest.into_values()).cloned().collect();
    all.sort_by_key(|seen| seen.at);
    all.split_off(all.len().saturating_sub(MAX_CARRIED_OBSERVATIONS))
}

impl Report {
    /// Of a run that has just begun.
    #[must_use]
    pub fn new(plan: Plan, masters: Vec<String>, nodes: Vec<String>) -> Self {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Self { seed: plan.seed, plan, version, masters, nodes, ..Self::default() }
    }

    /// Adds what was judged in one window.
    pub fn add(&mut self, window: usize, verdicts: Vec<Verdict>, error: Option<anyhow::Error>) {
        let several = self.plan.steps.len() > 1 && window > 0;
        self.windows = window + 1;
        if self.verdicts.is_empty() {
            self.verdicts = verdicts;
        } else {
            for (sum, verdict) in self.verdicts.iter_mut().zip(verdicts) {
                sum.add(verdict, window + 1);
            }
        }
        if let Some(error) = error {
            let text = format!("{error:#}");
            let text = if several { format!("window {}: {text}", window + 1) } else { text };
            self.error = Some(match self.error.take() {
                Some(earlier) => format!("{earlier}\n{text}"),
                None => text,
            });
        }
    }

    /// Throughput so far, in as many pieces as a page can show.
    pub fn set_buckets(&mut self, buckets: Vec<Bucket>) {
        (self.buckets, self.bucket_ms) = coarser(&buckets, MAX_BUCKETS);
    }

    /// How things stand after a window, in one line.
    #[must_use]
    pub fn line(&self, window: usize) -> String {
        let checked: usize = self.verdicts.iter().map(|verdict| verdict.checked).sum();
        format!(
            "window {} checked: so far {} faults, {} invariants held, {} VIOLATED, {} undecided; \
             {checked} checks{}",
            window + 1,
            self.happened(),
            self.count(|outcome| matches!(outcome, Outcome::Held)),
            self.count(|outcome| matches!(outcome, Outcome::Violated(_))),
            self.count(|outcome| matches!(outcome, Outcome::NotDecided(_))),
            if self.error.is_some() { "; RUN INCOMPLETE" } else { "" },
        )
    }

    /// Number of invariants of which this came.
    fn count(&self, wanted: fn(&Outcome) -> bool) -> usize {
        self.verdicts.iter().filter(|verdict| wanted(&verdict.outcome)).count()
    }

    /// Number of faults that were carried out. Without one, nothing is proved.
    fn happened(&self) -> usize {
        self.faults.iter().filter(|fault| fault.skipped.is_none()).count()
    }

    /// Was an invariant broken, the run not carried through, or nothing broken at all?
    #[must_use]
    pub fn failed(&self) -> bool {
        self.error.is_some() || self.happened() == 0 || any_violation(&self.verdicts)
    }

    /// Writes everything into `dir`.
    pub fn write(&self, dir: &Path, evidence: &Evidence) -> Result<()> {
        self.write_results(dir)?;
        write_file(dir, "evidence.json", serde_json::to_vec(evidence)?)?;
        let plan = serde_json::to_value(&self.plan)?;
        write_file(dir, "plan.yaml", quorate_yaml::to_string(&plan)?)
    }

    /// Writes the report's three forms into `dir`.
    pub fn write_results(&self, dir: &Path) -> Result<()> {
        write_file(dir, "report.json", serde_json::to_vec(self)?)?;
        write_file(dir, "report.html", page::page(self))?;
        write_file(dir, "junit.xml", junit::junit(self))
    }

    /// A few lines for the terminal.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut lines = verdict_lines(&self.verdicts);
        if let Some(drill) = &self.drill {
            return [lines, self.drill_summary(drill)].concat().join("\n");
        }
        let happened = self.happened();
        if happened == 0 {
            let why = self.faults.iter().find_map(|fault| fault.skipped.as_deref());
            lines.push(format!("no fault was injected: {}", why.unwrap_or("no step was started")));
        }
        let Bucket { answered, refused, unknown, .. } = Bucket::total(&self.buckets);
        lines.push(format!(
            "{happened} faults in {} s; {answered} requests answered, {refused} refused, \
             {unknown} with unknown outcome; {} leaders seen; seed {}{}",
            self.seconds,
            self.leaders.len(),
            self.seed,
            if self.interrupted { "; interrupted" } else { "" }
        ));
        lines.extend(self.error.iter().map(|error| format!("run incomplete: {error}")));
        lines.join("\n")
    }
}

/// Text that may stand between tags and in quoted attributes, in HTML and XML.
fn escape(text: &str) -> String {
    let text = text.replace(|c: char| c.is_control() && c != '\n', " ");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn write_file(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> Result<()> {
    let path = dir.join(name);
    std::fs::write(&path, content).with_context(|| format!("failed to write {}", path.display()))
}

/// One line per invariant, more for what was broken.
#[must_use]
pub fn verdict_lines(verdicts: &[Verdict]) -> Vec<String> {
    let mut lines = Vec::new();
    for verdict in verdicts {
        let word = match &verdict.outcome {
            Outcome::Held => "held       ",
            Outcome::Violated(_) => "VIOLATED   ",
            Outcome::NotDecided(_) => "undecided  ",
            Outcome::NotChecked => "not checked",
        };
        lines.push(format!("{word}  {} ({})", verdict.name, verdict.extent()));
        if let Outcome::Violated(texts) | Outcome::NotDecided(texts) = &verdict.outcome {
            lines.extend(texts.iter().map(|text| format!("             {text}")));
        }
    }
    lines
}

/// Empties the logs of all processes, which append to them.
pub fn empty_logs(cluster: &Path) -> Result<()> {
    for entry in std::fs::read_dir(cluster)?.flatten() {
        let log = entry.path().join("log");
        if log.is_file() {
            std::fs::OpenOptions::new().write(true).open(&log)?.set_len(0)?;
        }
    }
    Ok(())
}

/// Copies the logs of all processes.
pub fn keep_logs(cluster: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(cluster)?.flatten() {
        let log = entry.path().join("log");
        if log.is_file() {
            let name = format!("{}.log", entry.file_name().to_string_lossy());
            std::fs::copy(&log, to.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "report_test.rs"]
mod tests;
