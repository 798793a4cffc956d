//! Election history: the leaders that this master has seen since it started. Kept in memory; the
//! masters' histories are merged, so an entry lasts while any master that saw it keeps running.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Instant;

use quorate_store::{Leadership, Term};
use serde::{Deserialize, Serialize};

/// Maximum number of elections in the history.
const CAPACITY: usize = 50;

/// The start of a leader's term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Election {
    pub term: Term,
    pub leader: String,
    /// Time since a master first saw this leader. An age does not depend on the masters' clocks.
    pub age_ms: u64,
    /// False for the first leader that a master saw, which may have been elected much earlier.
    pub exact: bool,
}

/// One master's history, oldest first.
#[derive(Default)]
pub(crate) struct History(VecDeque<(Instant, Election)>);

impl History {
    /// Records the leader if its term is new.
    pub fn observe(&mut self, leadership: &Leadership, now: Instant) {
        let (term, last) = (leadership.term, self.0.back().map(|(_, last)| last.term));
        let Some(leader) = leadership.leader.as_ref().filter(|_| last != Some(term)) else {
            return;
        };
        if self.0.len() == CAPACITY {
            self.0.pop_front();
        }
        let leader = leader.name.clone();
        self.0.push_back((now, Election { term, leader, age_ms: 0, exact: last.is_some() }));
    }

    pub fn list(&self, now: Instant) -> Vec<Election> {
        let aged = |(seen, election): &(Instant, Election)| Election {
            age_ms: u64::try_from(now.duration_since(*seen).as_millis()).unwrap_or(u64::MAX),
            ..election.clone()
        };
        self.0.iter().map(aged).collect()
    }
}

/// Merges the masters' histories, newest first, keeping the earliest observation of each term.
pub(crate) fn merge(elections: impl IntoIterator<Item = Election>) -> Vec<Election> {
    let mut all: Vec<Election> = elections.into_iter().collect();
    all.sort_by_key(|election| Reverse((election.term, election.age_ms)));
    all.dedup_by_key(|election| election.term);
    all.truncate(CAPACITY);
    all
}

#[cfg(test)]
#[path = "elections_test.rs"]
mod tests;
