//! The leader's copy of the history, and the rules by which it changes. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_health::applications::codes::{CONTAINER_CRASHING, WORKLOAD_DOWN, WORKLOAD_STARTING};
use quorate_health::control_plane::codes::{
    MASTER_DOWN, MASTER_REMOVED, OBJECT_UNREADABLE, STANDBY_DOWN,
};
use quorate_health::nodes::codes::NODE_NOT_READY;
use quorate_health::{Code, Finding, Section, Severity, Subject};
use quorate_objects::fnv;
use quorate_objects::own::operation::{Operation, Phase, Type};
use quorate_objects::own::release::Release;
use quorate_proto::v1::MasterVerdict;
use serde::{Deserialize, Serialize};

use super::entry::{Category, Entry, REOPEN_SECONDS, Stage};

/// Open findings beyond these limits share one entry, whose subject has the name [`MORE`].
const MAX_OPEN_PER_SECTION: usize = 500;
const MAX_OPEN_PER_CODE_AND_NAMESPACE: usize = 20;
pub(crate) const MORE: &str = "*";
const LEADER_ELECTED: &str = "LeaderElected";
/// How many ended entries are kept.
const MAX_ENDED: [(Category, Section, usize); 5] = [
    (Category::Finding, Section::Cluster, 500),
    (Category::Finding, Section::Applications, 500),
    (Category::Election, Section::Cluster, 100),
    (Category::Operation, Section::Cluster, 50),
    (Category::Operation, Section::Applications, 250),
];
/// A finding flaps if it begins for the third time within this period.
const FLAPPING_SECONDS: i64 = 3600;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Header {
    pub complete_since: i64,
    /// Operations that ended until then may have been evicted, and are not recorded again.
    pub operations_evicted: i64,
    /// The error of each receiver whose last delivery failed.
    pub failing: BTreeMap<String, String>,
    /// When each receiver has last lost a message, and a description of that.
    pub lost: BTreeMap<String, (i64, String)>,
    /// The voters that were last seen, so that a swap is recorded even if the leader changes.
    pub voters: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    pub header: Header,
    /// By ID.
    pub entries: BTreeMap<String, Entry>,
}

/// The present form of the findings that were just observed, by the ID of their entry.
pub(crate) type Present = BTreeMap<String, Finding>;

pub(crate) fn is_dead_machine(finding: &Finding) -> bool {
    finding.is(&MASTER_DOWN) || finding.is(&STANDBY_DOWN) || finding.is(&NODE_NOT_READY)
}

fn identity(finding: &Finding) -> (&str, &Subject) {
    (&finding.code, &finding.subject)
}

fn event(code: String, subject: Subject, cause: String) -> Finding {
    let (section, severity) = (Section::Cluster, Severity::Info);
    let template = Code { name: "", section, severity, meaning: "", remedy: "" };
    Finding { code, ..template.finding(subject, cause) }
}

impl Ledger {
    /// Returns the ID of the new entry.
    pub fn insert(&mut self, entry: Entry) -> String {
        let Finding { code, subject: Subject { kind, namespace, name }, .. } = &entry.finding;
        let hash = fnv(format!("{code}/{kind}/{namespace}/{name}").as_bytes());
        let id = format!("{:012}-{hash:016x}", entry.began);
        self.entries.insert(id.clone(), entry);
        id
    }

    pub fn record_election(&mut self, leader: &str, term: u64, now: i64) {
        if self.header.complete_since == 0 || self.header.complete_since > now {
            self.header.complete_since = now;
        }
        let cause = format!("master {leader} was elected leader in term {term}");
        // A leader can lose its quorum and regain it within one term.
        let last = self.entries.values().rfind(|entry| entry.finding.code == LEADER_ELECTED);
        if last.is_some_and(|entry| entry.finding.cause == cause) {
            return;
        }
        let finding = event(LEADER_ELECTED.to_owned(), Subject::master(leader), cause);
        self.insert(Entry::new(Category::Election, finding, now, Some(now)));
    }

    /// Records the standbys that have replaced voters since the last call.
    pub fn record_swaps(&mut self, masters: &[MasterVerdict], now: i64) {
        if masters.is_empty() || masters.iter().any(|it| it.incoming || it.outgoing) {
            return;
        }
        let voters = || masters.iter().filter(|it| !it.learner).map(|it| &it.name);
        let before = std::mem::replace(&mut self.header.voters, voters().cloned().collect());
        let demoted = masters.iter().filter(|it| it.standby && before.contains(&it.name));
        for (new, old) in voters().filter(|name| !before.contains(*name)).zip(demoted) {
            let cause = format!("the standby {new} replaced {} as a voter", old.name);
            let finding = event("StandbyPromoted".to_owned(), Subject::master(new), cause);
            self.insert(Entry::new(Category::Election, finding, now, Some(now)));
        }
    }

    /// Opens an entry for each new finding, and ends those that are known to be over. Unless the
    /// findings are current, none is.
    pub fn record_findings(&mut self, findings: &[Finding], is_current: bool, now: i64) -> Present {
        let mut present = Present::new();
        for (id, finding) in self.admit(findings, now) {
            let id = id.unwrap_or_else(|| self.open(&finding, now));
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            if let Some(ended) = entry.ended.take() {
                entry.returns = entry.returns.saturating_add(1);
                entry.finding.cause.clone_from(&finding.cause);
                entry.absent += (now - ended).max(0);
            }
            // The clock was set back.
            if entry.lasted(now) < 0 {
                (entry.began, entry.absent) = (now, 0);
            }
            if entry.finding.machine.is_empty() {
                entry.finding.machine.clone_from(&finding.machine);
            }
            present.insert(id, finding);
        }
        for (id, entry) in &mut self.entries {
            let is_gone = is_current && entry.is_open_finding() && !present.contains_key(id);
            if is_gone && !findings.iter().any(|other| hides(other, &entry.finding)) {
                entry.ended = Some(now.max(entry.began));
            }
        }
        present
    }

    /// Says so in the entries that have ended `now` only because their subject was removed.
    pub fn record_removals(&mut self, is_removed: impl Fn(&Subject) -> bool, now: i64) {
        const REMOVED: &str = "; it has not recovered, but was removed from the cluster";
        for Entry { category, finding, ended, .. } in self.entries.values_mut() {
            let is_failure = *category == Category::Finding && !finding.is(&MASTER_REMOVED);
            let has_just_ended = *ended == Some(now) && !finding.cause.ends_with(REMOVED);
            if is_failure && has_just_ended && is_removed(&finding.subject) {
                finding.cause.push_str(REMOVED);
            }
        }
    }

    /// The findings to record, each with the entry that it continues.
    fn admit(&self, findings: &[Finding], now: i64) -> Vec<(Option<String>, Finding)> {
        let mut known = BTreeMap::new();
        let mut sections: BTreeMap<Section, usize> = BTreeMap::new();
        let mut groups: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for (id, entry) in &self.entries {
            if entry.category == Category::Finding && !entry.is_over(REOPEN_SECONDS, now) {
                let Finding { code, section, subject, .. } = &entry.finding;
                known.insert(identity(&entry.finding), id);
                *sections.entry(*section).or_default() += 1;
                *groups.entry((code.as_str(), subject.namespace.as_str())).or_default() += 1;
            }
        }
        let (mut admitted, mut shared) = (Vec::new(), BTreeSet::new());
        for finding in findings.iter().filter(|finding| finding.severity > Severity::Info) {
            if let Some(&id) = known.get(&identity(finding)) {
                admitted.push((Some(id.clone()), finding.clone()));
                continue;
            }
            let (code, namespace) = (finding.code.as_str(), finding.subject.namespace.as_str());
            let in_section = sections.entry(finding.section).or_default();
            let in_group = groups.entry((code, namespace)).or_default();
            let has_own_share =
                *in_group >= MAX_OPEN_PER_CODE_AND_NAMESPACE && !namespace.is_empty();
            if !has_own_share && *in_section < MAX_OPEN_PER_SECTION {
                *in_section += 1;
                *in_group += 1;
                admitted.push((None, finding.clone()));
                continue;
            }
            let namespace = if has_own_share { namespace } else { "" };
            if shared.insert((code, finding.subject.kind.as_str(), namespace)) {
                let more = more_like(finding, namespace);
                let id = known.get(&identity(&more)).map(|&id| id.clone());
                admitted.push((id, more));
            }
        }
        admitted
    }

    fn open(&mut self, finding: &Finding, now: i64) -> String {
        let earlier = self.entries.values().filter(|entry| {
            identity(&entry.finding) == identity(finding) && now - entry.began < FLAPPING_SECONDS
        });
        let is_flapping = earlier.count() >= 2;
        let entry = Entry::new(Category::Finding, finding.clone(), now, None);
        self.insert(Entry { is_flapping, ..entry })
    }

    /// Records the start and the end of each operation. `operations` are all that exist.
    pub fn record_operations(
        &mut self,
        operations: &[Arc<Operation>],
        release_of: impl Fn(&Operation) -> Option<Arc<Release>>,
        now: i64,
    ) {
        let mut existing = BTreeSet::new();
        for operation in operations {
            let id = format!("operation-{}", operation.metadata.uid.as_deref().unwrap_or_default());
            if let Some(entry) = of_operation(operation, None) {
                // Releases are large, and may be deleted before their operations.
                let is_final = match self.entries.get(&id) {
                    Some(known) => known.ended.is_some() && known.ended == entry.ended,
                    None => entry.ended.is_some_and(|at| at <= self.header.operations_evicted),
                };
                if !is_final {
                    let named = of_operation(operation, release_of(operation).as_deref());
                    self.entries.insert(id.clone(), named.unwrap_or(entry));
                }
            }
            existing.insert(id);
        }
        for (id, entry) in &mut self.entries {
            let is_open = entry.category == Category::Operation && entry.ended.is_none();
            if is_open && !existing.contains(id) {
                entry.ended = Some(now.max(entry.began));
                entry.finding.cause.push_str(", and was deleted");
            }
        }
    }

    /// Evicts ended entries from the namespace, or else the code, that has the most: the oldest for
    /// which no receiver is waiting.
    pub fn trim(&mut self) {
        for (category, section, limit) in MAX_ENDED {
            let mut groups: BTreeMap<&str, BTreeSet<(bool, i64, &str)>> = BTreeMap::new();
            for (id, entry) in &self.entries {
                let Finding { code, subject: Subject { namespace, .. }, .. } = &entry.finding;
                if let Some(ended) = entry.ended
                    && (entry.category, entry.finding.section) == (category, section)
                {
                    let is_owed = entry.stages.values().any(|it| !matches!(it, Stage::Resolved(_)));
                    let group = if namespace.is_empty() { code } else { namespace };
                    groups.entry(group.as_str()).or_default().insert((is_owed, ended, id.as_str()));
                }
            }
            let count: usize = groups.values().map(BTreeSet::len).sum();
            let evicted: Vec<(i64, String)> = (limit..count)
                .filter_map(|_| groups.values_mut().max_by_key(|group| group.len())?.pop_first())
                .map(|(_, ended, id)| (ended, id.to_owned()))
                .collect();
            for (ended, id) in evicted {
                self.entries.remove(&id);
                self.header.complete_since = self.header.complete_since.max(ended);
                if category == Category::Operation {
                    self.header.operations_evicted = self.header.operations_evicted.max(ended);
                }
            }
        }
    }
}

/// Whether `absent` may be missing only because of `other`.
fn hides(other: &Finding, absent: &Finding) -> bool {
    // A verdict from an outdated cache repeats the last known findings as `Info`.
    if identity(other) == identity(absent) {
        return true;
    }
    if other.subject.kind == "Cluster" {
        return other.severity == Severity::Unknown && other.section == absent.section;
    }
    let is_still_down = other.is(&WORKLOAD_STARTING)
        && (absent.is(&WORKLOAD_DOWN) || absent.is(&CONTAINER_CRASHING));
    other.subject == absent.subject
        && (is_still_down || other.is(&OBJECT_UNREADABLE) || is_dead_machine(other))
}

fn more_like(finding: &Finding, namespace: &str) -> Finding {
    let kind = &finding.subject.kind;
    let place = if namespace.is_empty() { "the cluster" } else { namespace };
    Finding {
        subject: Subject::new(kind, namespace, MORE),
        cause: format!("more objects of the kind {kind} in {place} have this finding"),
        remedy: "`quorate status` lists them".to_owned(),
        ..finding.clone()
    }
}

fn describe(release: &Release, namespace: &str) -> String {
    let Release { spec, status, .. } = release;
    let name = match status.number {
        0 => "a release".to_owned(),
        number => format!("release {number}"),
    };
    let action = match spec.rollback_to {
        Some(number) => format!("rollback to release {number}"),
        None => "deploy".to_owned(),
    };
    let by = if status.user.is_empty() { "" } else { " by " };
    format!("{name} of the project {namespace}/{} ({action}{by}{})", spec.project, status.user)
}

fn of_operation(operation: &Operation, release: Option<&Release>) -> Option<Entry> {
    let (work, status) = (&operation.spec.work, &operation.status);
    let outcome = match status.phase {
        Phase::Pending => return None,
        Phase::Running | Phase::Undoing => "started".to_owned(),
        Phase::Succeeded => "succeeded".to_owned(),
        Phase::Cancelled => "was cancelled".to_owned(),
        Phase::Failed => format!("failed: {}", status.error.as_deref().unwrap_or("unknown error")),
    };
    let target = match (work.project(), work.claims()) {
        (Some(project), _) => format!(" of the project {project}"),
        (None, []) => String::new(),
        (None, claims) => format!(" of the PVC {}", claims.join(", ")),
    };
    let (namespace, name) = (operation.namespace(), operation.name());
    let cause = match release {
        Some(release) => format!("{} {outcome}", describe(release, namespace)),
        None => format!("operation {namespace}/{name}{target} {outcome}"),
    };
    let subject = Subject::new("Operation", namespace, name);
    let mut finding = event(format!("{:?}", work.type_()?), subject, cause);
    if work.type_().is_some_and(Type::is_namespaced) {
        finding.section = Section::Applications;
    }
    if status.phase == Phase::Failed {
        finding.severity = Severity::Warning;
    }
    let began = status.start_time.as_ref().or(operation.metadata.creation_timestamp.as_ref())?;
    let ended = status.completion_time.as_ref().unwrap_or(began).0.as_second();
    let ended = status.phase.is_finished().then_some(ended);
    Some(Entry::new(Category::Operation, finding, began.0.as_second(), ended))
}

#[cfg(test)]
#[path = "ledger_test.rs"]
pub(crate) mod tests;
