//! The result of a run, and how it is printed.

use quorate_chaos::damage::Damage;
use serde::{Deserialize, Serialize};

use crate::plan::Plan;

/// Stands for an invariant if the run ended with an error or a crash.
const INCOMPLETE: &str = "the run did not finish";
/// Stands for an invariant if the run was killed at `--timeout`.
const TIMED_OUT: &str = "the run timed out";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Violation {
    pub invariant: String,
    pub details: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub seed: u64,
    /// Covers every packet, the timeline and the clients' histories. In hexadecimal.
    pub trace_hash: String,
    pub simulated_seconds: f64,
    /// The numbers of the faults that were injected.
    pub faults: Vec<usize>,
    /// The disk damages among them. Each has changed a file.
    pub damages: Vec<Damage>,
    /// How often the voters were seen to change, in a run with zones.
    pub swaps: usize,
    pub violations: Vec<Violation>,
    /// The invariants that held, each with the number of facts that it was checked on.
    pub held: Vec<(String, usize)>,
    pub timeline: Vec<String>,
}

impl Report {
    /// The report of a run that ended without one.
    pub fn incomplete(seed: u64, reason: String) -> Self {
        Self::aborted(seed, INCOMPLETE, reason)
    }

    /// The report of a run that was killed after `seconds`.
    pub fn timed_out(seed: u64, seconds: u32) -> Self {
        let reason = format!("killed after {seconds} s; raise --timeout, unless the run hangs");
        Self::aborted(seed, TIMED_OUT, reason)
    }

    fn aborted(seed: u64, invariant: &str, reason: String) -> Self {
        let violation = Violation { invariant: invariant.to_owned(), details: vec![reason] };
        Self { seed, trace_hash: "none".to_owned(), violations: vec![violation], ..Self::default() }
    }

    pub fn violates(&self, invariant: &str) -> bool {
        self.violations.iter().any(|violation| violation.invariant == invariant)
    }

    pub fn has_timed_out(&self) -> bool {
        self.violates(TIMED_OUT)
    }

    /// The outcome in one line.
    pub fn verdict(&self) -> String {
        let violated: Vec<&str> = self.violations.iter().map(|it| &*it.invariant).collect();
        match violated.is_empty() {
            true => "ok".to_owned(),
            false => format!("FAILED: {}", violated.join(", ")),
        }
    }

    /// Prints the cluster's settings, the timeline and the invariants.
    pub fn print(&self, plan: &Plan) {
        let Plan { masters, nodes, founding, store, clients, physics, .. } = plan;
        println!("{masters} masters ({founding:?}), {nodes} nodes, {clients} clients");
        println!("{physics:?}, {store:?}");
        for (index, placement) in plan.placements.iter().enumerate() {
            println!("m{}: {placement:?}", index + 1);
        }
        for line in &self.timeline {
            println!("{line}");
        }
        for (invariant, checked) in &self.held {
            println!("held      {invariant} ({checked} checked)");
        }
        for violation in &self.violations {
            violation.print();
        }
        println!("seed {}: trace {}", self.seed, self.trace_hash);
    }
}

impl Violation {
    /// Prints identical details once, with their count.
    fn print(&self) {
        println!("VIOLATED  {}", self.invariant);
        for (index, detail) in self.details.iter().enumerate() {
            if self.details[..index].contains(detail) {
                continue;
            }
            match self.details.iter().filter(|other| *other == detail).count() {
                1 => println!("          {detail}"),
                count => println!("          {detail} ({count} times)"),
            }
        }
    }
}
