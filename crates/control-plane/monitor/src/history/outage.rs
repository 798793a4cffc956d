//! Periods without a quorum. The store cannot record them, so each master keeps them in a file until
//! the quorum is back.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_health::control_plane::codes::{
    MASTER_DOWN, MASTER_LINK_DOWN, MASTER_NOT_SERVING, NO_QUORUM, STANDBY_DOWN,
};
use quorate_health::{Finding, Subject, Verdict};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use super::entry::{Category, Entry, Stage};
use super::ledger::Ledger;

const FILE: &str = "outages.json";
/// Anything shorter is an election or a start.
pub(crate) const MIN_OUTAGE_SECONDS: i64 = 5;
/// How often the file records that the master is running.
const STAMP_SECONDS: i64 = 60;
const MIN_DOWNTIME_SECONDS: i64 = 3 * STAMP_SECONDS;
const MAX_FINISHED: usize = 20;
/// The longest time between a survivor's last sight of a failure and the next leader's first.
const HANDOVER_SECONDS: i64 = 20;
const SEEN_BY: &str = "as seen by master";

/// A period in which one master saw no quorum, or was not running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outage {
    pub observer: String,
    /// `None` if the observer was not running.
    pub seen: Option<Finding>,
    pub began: i64,
    pub until: i64,
    pub stages: BTreeMap<String, Stage>,
    /// When the observer missed other masters, by their names.
    #[serde(default)]
    missing: BTreeMap<String, Entry>,
    /// Whether the observer has no vote and reaches no voter, so that it knows nothing of the quorum.
    #[serde(default)]
    is_lone_standby: bool,
}

impl Outage {
    pub fn finding(&self) -> Finding {
        let observer = &self.observer;
        let Some(seen) = &self.seen else {
            let cause = format!("master {observer} was not running, and no leader recorded that");
            return NO_QUORUM.finding(Subject::cluster(), cause);
        };
        let names = self.missing.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        let which = if names.is_empty() { "" } else { ", which could not reach " };
        let cause = format!("{SEEN_BY} {observer}{which}{names}: {}", seen.cause);
        Finding { cause, ..seen.clone() }
    }

    /// What receivers are told while it lasts.
    pub fn announcement(&self) -> Finding {
        let name = &self.observer;
        if !self.is_lone_standby {
            return self.finding();
        }
        let cause =
            format!("the standby {name} reaches no voter: it is cut off, or all of them are down");
        let finding = STANDBY_DOWN.finding(Subject::master(name), cause);
        finding.with_remedy("run `quorate status`, and check the network of the standby's machine")
    }

    /// Notes the masters that are down at the time `until`.
    pub fn note_missing(&mut self, verdict: &Verdict) {
        let masters = || verdict.masters.iter();
        self.is_lone_standby = masters().any(|it| it.learner && it.name == self.observer)
            && masters().all(|it| it.learner || !it.reachable);
        for finding in verdict.findings.iter().filter(|finding| finding.is(&MASTER_DOWN)) {
            let cause = format!("{SEEN_BY} {}: {}", self.observer, finding.cause);
            let seen = Finding { cause, ..finding.clone() };
            let first = Entry::new(Category::Finding, seen, self.until, None);
            let entry = self.missing.entry(finding.subject.name.clone()).or_insert(first);
            entry.ended = Some(self.until.max(entry.began));
        }
    }

    /// Extends the leaders' entries of the missing masters, or adds them.
    fn record_missing(&self, ledger: &mut Ledger) {
        for missing in self.missing.values() {
            let until = missing.ended.unwrap_or(self.until);
            let known = ledger.entries.values_mut().find(|entry| {
                entry.finding.is(&MASTER_DOWN)
                    && entry.finding.subject == missing.finding.subject
                    && entry.began <= until + HANDOVER_SECONDS
                    && entry.ended.is_none_or(|ended| ended >= missing.began)
            });
            if let Some(entry) = known {
                entry.began = entry.began.min(missing.began);
                entry.ended = entry.ended.map(|ended| ended.max(until));
            } else {
                ledger.insert(missing.clone());
            }
        }
    }

    /// Adds it to the history, as one entry with what other masters have seen. Idempotent.
    pub fn record(&self, ledger: &mut Ledger) {
        let is_announced = self.stages.values().any(|stage| *stage == Stage::Fired);
        if !self.was_alone(ledger) {
            self.record_missing(ledger);
        } else if !is_announced || self.is_lone_standby {
            return;
        }
        let overlapping = ledger.entries.values_mut().find(|entry| {
            let overlaps = entry.began <= self.until && entry.ended >= Some(self.began);
            overlaps && entry.finding.is(&NO_QUORUM)
        });
        let Some(entry) = overlapping else {
            let entry = Entry::new(Category::Finding, self.finding(), self.began, Some(self.until));
            ledger.insert(Entry { stages: self.stages.clone(), ..entry });
            return;
        };
        // The first witness has seen the most.
        let is_first = self.began <= entry.began || !entry.finding.cause.starts_with(SEEN_BY);
        if self.seen.is_some() && is_first {
            entry.finding = self.finding();
        }
        entry.began = entry.began.min(self.began);
        entry.ended = entry.ended.max(Some(self.until));
        for (receiver, stage) in &self.stages {
            let known = entry.stages.entry(receiver.clone()).or_insert(*stage);
            if *known == Stage::Due {
                *known = *stage;
            }
        }
    }

    /// Whether a leader has recorded the observer's absence, so that the others had a quorum. If the
    /// observer was not running, a survivor's record also replaces its own.
    fn was_alone(&self, ledger: &Ledger) -> bool {
        let (middle, observer) = (self.began.midpoint(self.until), Subject::master(&self.observer));
        ledger.entries.values().any(|Entry { finding, began, ended, .. }| {
            let absences = [&MASTER_DOWN, &STANDBY_DOWN, &MASTER_NOT_SERVING, &MASTER_LINK_DOWN];
            absences.into_iter().any(|code| finding.is(code))
                && finding.subject == observer
                && (self.seen.is_none() || !finding.cause.starts_with(SEEN_BY))
                && (*began..=ended.unwrap_or(i64::MAX)).contains(&middle)
        })
    }
}

/// What a master has yet to submit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outages {
    /// When the master last ran. `None` while a rollback to a release without the file is possible.
    running_at: Option<i64>,
    pub ongoing: Option<Outage>,
    pub finished: Vec<Outage>,
}

impl Outages {
    /// Accounts for the time since the master last ran.
    pub fn restart(&mut self, observer: &str, now: i64) {
        if let Some(began) = self.running_at.filter(|at| now - at >= MIN_DOWNTIME_SECONDS) {
            self.finish();
            let observer = observer.to_owned();
            self.ongoing = Some(Outage { observer, began, until: now, ..Outage::default() });
            self.finish();
        }
    }

    pub fn stamp(&mut self, now: i64) {
        if self.running_at.is_none_or(|at| (now - at).abs() >= STAMP_SECONDS) {
            self.running_at = Some(now);
        }
    }

    /// Begins or continues the ongoing outage.
    pub fn extend(&mut self, observer: &str, finding: Finding, now: i64) {
        let outage = self.ongoing.get_or_insert_with(|| Outage { began: now, ..Outage::default() });
        (outage.observer, outage.seen) = (observer.to_owned(), Some(finding));
        (outage.began, outage.until) = (outage.began.min(now), now);
        outage.is_lone_standby = false;
    }

    pub fn finish(&mut self) {
        let outage = self.ongoing.take().filter(|it| it.until - it.began >= MIN_OUTAGE_SECONDS);
        self.finished.extend(outage);
        self.finished.truncate(MAX_FINISHED);
    }
}

/// Writes in the background, so that a stalled or full disk delays no message.
pub(crate) struct OutageFile {
    path: PathBuf,
    written: Outages,
    writing: Option<JoinHandle<()>>,
}

impl OutageFile {
    /// A missing or damaged file holds nothing.
    pub async fn open(data_dir: &Path) -> (Self, Outages) {
        let path = data_dir.join(FILE);
        let source = path.clone();
        let json = quorate_host::spawn_blocking(move || std::fs::read(source).unwrap_or_default());
        let json = json.await.unwrap_or_default();
        let outages: Outages = serde_json::from_slice(&json).unwrap_or_default();
        (Self { path, written: outages.clone(), writing: None }, outages)
    }

    pub fn update(&mut self, outages: &Outages) {
        let progress = |all: &Outages| {
            let ongoing =
                all.ongoing.as_ref().filter(|it| it.until - it.began >= MIN_OUTAGE_SECONDS);
            let ongoing = ongoing.map(|it| (it.until / STAMP_SECONDS, it.stages.clone()));
            (all.running_at, all.finished.len(), ongoing)
        };
        let is_busy = self.writing.as_ref().is_some_and(|task| !task.is_finished());
        if is_busy || progress(outages) == progress(&self.written) {
            return;
        }
        self.written.clone_from(outages);
        let (path, json) = (self.path.clone(), serde_json::to_vec(outages).unwrap_or_default());
        self.writing = Some(quorate_host::spawn_blocking(move || {
            if let Err(error) = quorate_fs_util::replace_file(&path, &json, 0o600) {
                tracing::warn!(%error, "failed to write the record of outages");
            }
        }));
    }
}
