//! An entry of the history.

use std::collections::BTreeMap;

use quorate_health::Finding;
use quorate_proto::v1;
use serde::{Deserialize, Serialize};

/// A finding that returns within this time continues its entry.
pub(crate) const REOPEN_SECONDS: i64 = 60;
/// How many times longer a flapping finding must stay away.
const FLAPPING_FACTOR: i64 = 15;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Category {
    Finding,
    Election,
    Operation,
}

/// What a receiver knows of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// It has lasted, and is sent even if it ends first.
    Due,
    Fired,
    /// With the time that it had lasted until then.
    Resolved(i64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub category: Category,
    /// As it was seen when it began or last returned. Causes contain ages and counts, so following them would cost writes.
    pub finding: Finding,
    pub began: i64,
    pub ended: Option<i64>,
    /// How often it has returned, and for how long it was absent in total.
    pub returns: u32,
    pub absent: i64,
    pub is_flapping: bool,
    /// By the name of the receiver.
    pub stages: BTreeMap<String, Stage>,
}

impl Entry {
    pub fn new(category: Category, finding: Finding, began: i64, ended: Option<i64>) -> Self {
        let stages = BTreeMap::new();
        Self { category, finding, began, ended, returns: 0, absent: 0, is_flapping: false, stages }
    }

    pub fn is_open_finding(&self) -> bool {
        self.category == Category::Finding && self.ended.is_none()
    }

    pub fn lasted(&self, now: i64) -> i64 {
        self.ended.unwrap_or(now) - self.began - self.absent
    }

    /// Whether it ended at least `seconds` ago, or longer if it flaps.
    pub fn is_over(&self, seconds: i64, now: i64) -> bool {
        let wanted = if self.is_flapping { seconds * FLAPPING_FACTOR } else { seconds };
        // An end far in the future was recorded by a wrong clock.
        self.ended.is_some_and(|ended| (now - ended).abs() >= wanted)
    }

    pub fn is_at(&self, receiver: &str, stage: Stage) -> bool {
        self.stages.get(receiver) == Some(&stage)
    }
}

impl From<Entry> for v1::HistoryEntry {
    fn from(Entry { category, mut finding, began, ended, returns, .. }: Entry) -> Self {
        if returns > 0 {
            finding.cause = format!("{} ({} times)", finding.cause, returns.saturating_add(1));
        }
        let category = format!("{category:?}").to_lowercase();
        Self { category, began, ended: ended.unwrap_or(0), finding: Some(finding.into()) }
    }
}
