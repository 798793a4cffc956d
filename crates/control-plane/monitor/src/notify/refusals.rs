//! The messages that a receiver has refused. A status does not tell whether the message or the
//! receiver is at fault, so they wait behind later ones, whose fate decides.

use std::collections::BTreeSet;

use super::message::Message;
use crate::history::ledger::Ledger;

/// A message is dropped after this many refusals that follow the acceptance of another.
const MAX_STRIKES: u8 = 3;

#[derive(Default)]
pub(super) struct Refusals {
    /// The IDs of their entries in the history.
    entries: BTreeSet<String>,
    /// `None` unless the receiver has accepted the last new message.
    strikes: Option<u8>,
}

impl Refusals {
    pub fn contains(&self, entry: &str) -> bool {
        self.entries.contains(entry)
    }

    pub fn prune(&mut self, ledger: &Ledger) {
        self.entries.retain(|id| ledger.entries.contains_key(id));
    }

    pub fn record_acceptance(&mut self, message: &Message) {
        self.forget(message);
        self.strikes = Some(0);
    }

    /// Returns whether the message is to be dropped.
    pub fn record_refusal(&mut self, message: &Message) -> bool {
        let is_repeat = message.entries.first().is_some_and(|id| self.contains(id));
        self.strikes = self.strikes.filter(|_| is_repeat).map(|strikes| strikes + 1);
        let is_dropped = self.strikes.take_if(|strikes| *strikes >= MAX_STRIKES).is_some();
        if is_dropped {
            self.forget(message);
        } else {
            self.entries.extend(message.entries.iter().cloned());
        }
        is_dropped
    }

    fn forget(&mut self, message: &Message) {
        for id in &message.entries {
            self.entries.remove(id);
        }
    }
}
