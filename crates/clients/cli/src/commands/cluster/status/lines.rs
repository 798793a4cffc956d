//! Findings as lines of text, for `status` and `doctor`.

use std::collections::BTreeMap;

use quorate_health::applications::codes::{FENCING_IMPAIRED, OPERATION_STUCK};
use quorate_health::control_plane::codes::NO_TOLERANCE;
use quorate_health::nodes::codes::NODE_NOT_READY;
use quorate_health::{Finding, Section, Severity};

/// How many lines one code gets. Nodes that are not ready are all listed.
const MAX_LINES: usize = 10;
/// How many nodes a line names.
const MAX_NAMES: usize = 5;

/// Where a line is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heading {
    /// Why the cluster is not healthy.
    Problems,
    Warnings,
    Applications,
}

/// A sentence about one or more findings of one code.
#[derive(Debug)]
pub struct Line<'a> {
    /// The first of them.
    pub finding: &'a Finding,
    pub text: String,
}

impl Line<'_> {
    #[must_use]
    pub fn heading(&self) -> Heading {
        match (self.finding.section, self.finding.severity) {
            (Section::Applications, _) => Heading::Applications,
            (Section::Cluster, Severity::Critical | Severity::Unknown) => Heading::Problems,
            (Section::Cluster, Severity::Warning | Severity::Info) => Heading::Warnings,
        }
    }

    /// Whether it belongs in the JSON field `warnings`, which keeps the topics that it had before
    /// there were findings.
    pub(super) fn is_in_warnings(&self, quorum: bool) -> bool {
        let finding = self.finding;
        match self.heading() {
            Heading::Problems => false,
            Heading::Warnings => {
                !finding.is(&NO_TOLERANCE) && (quorum || finding.subject.kind != "Node")
            }
            Heading::Applications => {
                ["Volume", "SiteCertificate", "Image", FENCING_IMPAIRED.name, OPERATION_STUCK.name]
                    .iter()
                    .any(|topic| finding.code.starts_with(topic))
            }
        }
    }
}

/// The lines for findings in the order of a verdict. Nodes with the same message share one.
#[must_use]
pub fn lines(findings: &[Finding]) -> Vec<Line<'_>> {
    findings
        .chunk_by(|a, b| a.code == b.code && a.severity == b.severity)
        .flat_map(of_code)
        .collect()
}

fn of_code(findings: &[Finding]) -> Vec<Line<'_>> {
    let mut lines = Vec::new();
    let mut shared: BTreeMap<String, Vec<&Finding>> = BTreeMap::new();
    for finding in findings {
        let text = finding.sentence();
        match text.strip_prefix(&format!("node {}: ", finding.subject.name)).map(str::to_owned) {
            Some(message) => shared.entry(message).or_default().push(finding),
            None => lines.push(Line { finding, text }),
        }
    }
    for (message, group) in shared {
        lines.push(Line { finding: group[0], text: format!("{}: {message}", nodes(&group)) });
    }
    if lines.len() > MAX_LINES && !findings[0].is(&NODE_NOT_READY) {
        let rest = lines.split_off(MAX_LINES);
        let (finding, more) = (rest[0].finding, rest.len());
        let text = format!(
            "and {more} more of {}: see `findings` in `quorate status -o json`",
            finding.code
        );
        lines.push(Line { finding, text });
    }
    lines
}

fn nodes(group: &[&Finding]) -> String {
    let names: Vec<&str> =
        group.iter().take(MAX_NAMES).map(|it| it.subject.name.as_str()).collect();
    let names = names.join(", ");
    match group.len() {
        1 => format!("node {names}"),
        count if count <= MAX_NAMES => format!("nodes {names}"),
        count => format!("nodes {names} and {} more", count - MAX_NAMES),
    }
}

#[cfg(test)]
mod tests {
    use quorate_health::Subject;
    use quorate_health::nodes::codes::NODE_NETWORK_FAILING;

    use super::*;

    #[test]
    fn a_large_cluster_gets_few_lines() {
        let failing = |messages: usize| {
            Vec::from_iter((0..500).map(|n| {
                let cause = format!("node n{n}: {}", n % messages);
                NODE_NETWORK_FAILING.finding(Subject::new("Node", "", &format!("n{n}")), cause)
            }))
        };
        assert!(lines(&failing(1))[0].text.starts_with("nodes n0, n1, n2, n3, n4 and 495 more: "));
        assert_eq!(lines(&failing(500)).len(), MAX_LINES + 1);
    }
}
