//! The differences of a run, grouped and checked against the tolerated ones.

use std::collections::BTreeMap;

use super::cases::Case;
use super::compare::{field_differences, verdict_difference};
use super::data::{Data, matches};
use super::server::Answer;

/// Cases with the same difference.
struct Group {
    count: usize,
    /// The first of them.
    example: String,
}

pub struct Report<'a> {
    data: &'a Data,
    pub cases: usize,
    pub equal_verdicts: usize,
    accepted_by_both: usize,
    /// By the line that patterns are matched against.
    groups: BTreeMap<String, Group>,
}

impl<'a> Report<'a> {
    pub fn new(data: &'a Data) -> Self {
        Self { data, cases: 0, equal_verdicts: 0, accepted_by_both: 0, groups: BTreeMap::new() }
    }

    pub fn add(&mut self, case: &Case, kubernetes: &Answer, quorate: &Answer) {
        self.cases += 1;
        if let Some(verdict) = verdict_difference(kubernetes, quorate) {
            let example = format!("{} | Kubernetes {kubernetes} | Quorate {quorate}", case.origin);
            self.record(format!("{verdict}: {}", case.title), example);
            return;
        }
        self.equal_verdicts += 1;
        if !kubernetes.accepted() {
            return;
        }
        self.accepted_by_both += 1;
        let mut found = Vec::new();
        field_differences("", &kubernetes.body, &quorate.body, &mut found);
        for difference in found {
            let line = format!("result: {} {difference}", case.subject);
            if !self.data.generated.iter().any(|pattern| matches(pattern, &line)) {
                self.record(line, format!("{} | {}", case.origin, case.title));
            }
        }
    }

    fn record(&mut self, line: String, example: String) {
        self.groups.entry(line).or_insert(Group { count: 0, example }).count += 1;
    }

    fn patterns(&self) -> impl Iterator<Item = &String> {
        self.data.tolerated.iter().flat_map(|entry| &entry.patterns)
    }

    fn is_tolerated(&self, line: &str) -> bool {
        self.patterns().any(|pattern| matches(pattern, line))
    }

    /// Tolerated patterns that no difference matches.
    pub fn unused_patterns(&self) -> Vec<&String> {
        let used = |pattern: &str| self.groups.keys().any(|line| matches(pattern, line));
        self.patterns().filter(|pattern| !used(pattern)).collect()
    }

    pub fn summary(&self) -> String {
        let percent = 100.0 * self.equal_verdicts as f64 / self.cases.max(1) as f64;
        let unlisted = self.groups.keys().filter(|line| !self.is_tolerated(line)).count();
        format!(
            "{} cases, {} equal verdicts ({percent:.2} %), {} results compared; \
             {} distinct differences, {unlisted} of them not tolerated",
            self.cases,
            self.equal_verdicts,
            self.accepted_by_both,
            self.groups.len()
        )
    }

    /// One line for each group.
    pub fn list(&self, with_tolerated: bool) -> String {
        let mut lines = Vec::new();
        for (line, Group { count, example }) in &self.groups {
            let tolerated = self.is_tolerated(line);
            if with_tolerated || !tolerated {
                let mark = if tolerated { "tolerated " } else { "" };
                lines.push(format!("{mark}{line} | {count}x, first {example}\n"));
            }
        }
        lines.sort();
        lines.concat()
    }
}
