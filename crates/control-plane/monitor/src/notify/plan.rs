//! Chooses a receiver's next message from the history. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use quorate_health::Section;

use super::message::{Message, State};
use crate::history::entry::{Entry, REOPEN_SECONDS, Stage};
use crate::history::ledger::{Ledger, Present, is_dead_machine};

/// Cluster findings of one machine that begin within this time are one failure.
const SAME_FAILURE_SECONDS: i64 = 60;

/// One receiver's view of the history at one time.
#[derive(Clone, Copy)]
pub(super) struct Plan<'a> {
    pub receiver: &'a str,
    /// How long a finding must last.
    pub after: i64,
    pub present: &'a Present,
    pub now: i64,
}

impl Plan<'_> {
    /// Marks the findings that have lasted, with all others of their machines. What follows from an
    /// announced failure of a machine is not marked, unless it outlasts that.
    pub fn mark_due(self, ledger: &mut Ledger) {
        let mut announced = BTreeMap::new();
        for entry in ledger.entries.values() {
            if is_dead_machine(&entry.finding) && entry.is_at(self.receiver, Stage::Fired) {
                announced.insert(entry.finding.machine.clone(), entry.began);
            }
        }
        announced.remove("");
        let (mut unsent, mut machines) = (Vec::new(), BTreeSet::new());
        for (id, entry) in &mut ledger.entries {
            let Some(finding) = self.present.get(id) else { continue };
            let lasted = match entry.stages.get(self.receiver) {
                None => entry.lasted(self.now),
                Some(Stage::Resolved(earlier)) => (entry.lasted(self.now) - earlier).abs(),
                Some(Stage::Due | Stage::Fired) => continue,
            };
            let is_explained = announced.get(&entry.finding.machine).is_some_and(|began| {
                finding.section == Section::Applications
                    || (entry.began - began).abs() <= SAME_FAILURE_SECONDS
            });
            if is_explained {
                continue;
            }
            if lasted >= self.after && !finding.machine.is_empty() {
                machines.insert(finding.machine.as_str());
            }
            unsent.push((entry, finding.machine.as_str(), lasted));
        }
        for (entry, machine, lasted) in unsent {
            if lasted >= self.after || machines.contains(machine) {
                entry.stages.insert(self.receiver.to_owned(), Stage::Due);
            }
        }
    }

    /// All that is due or, failing that, all that is over. If `is_throttled`, a message must concern
    /// the cluster. It has only entries for whose ID `is_wanted` holds.
    pub fn next(
        self,
        ledger: &Ledger,
        is_wanted: impl Fn(&str) -> bool,
        is_throttled: impl Fn(State) -> bool,
    ) -> Option<Message> {
        let at = |stage: Stage| -> Vec<(&String, &Entry)> {
            ledger.entries.iter().filter(|(_, entry)| entry.is_at(self.receiver, stage)).collect()
        };
        let quiet = self.after.min(REOPEN_SECONDS);
        let (mut over, lasting): (Vec<_>, Vec<_>) =
            at(Stage::Fired).into_iter().partition(|(_, entry)| entry.is_over(quiet, self.now));
        // The findings of a machine end in one message, too.
        let mut recovering = BTreeSet::new();
        for (_, entry) in lasting {
            let has_just_ended = entry.ended.is_some() && !entry.is_flapping;
            if is_dead_machine(&entry.finding) || has_just_ended {
                recovering.insert(entry.finding.machine.as_str());
            }
        }
        recovering.remove("");
        over.retain(|(_, entry)| !recovering.contains(entry.finding.machine.as_str()));

        let mut candidates = [(State::Firing, at(Stage::Due)), (State::Resolved, over)];
        for (_, entries) in &mut candidates {
            entries.retain(|(id, _)| is_wanted(id));
        }
        let (state, entries) = candidates.into_iter().find(|(state, entries)| {
            entries
                .iter()
                .any(|(_, it)| !is_throttled(*state) || it.finding.section == Section::Cluster)
        })?;
        let mut message = Message::new(state, String::new(), Vec::new());
        for (id, entry) in entries {
            message.key.extend([id.clone(), entry.returns.to_string()]);
            message.entries.push(id.clone());
            message.findings.push(self.present.get(id).unwrap_or(&entry.finding).clone());
        }
        Some(message)
    }
}

/// Records that `receiver` has accepted `message`, or that it was dropped.
pub(super) fn acknowledge(ledger: &mut Ledger, receiver: &str, message: &Message, now: i64) {
    for id in &message.entries {
        if let Some(entry) = ledger.entries.get_mut(id) {
            let is_firing = message.state == State::Firing;
            let stage = if is_firing { Stage::Fired } else { Stage::Resolved(entry.lasted(now)) };
            entry.stages.insert(receiver.to_owned(), stage);
        }
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
