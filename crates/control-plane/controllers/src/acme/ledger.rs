//! A namespace's ledger: the hosts that it has claimed and its recent orders. Backoff and budgets
//! are derived from it alone, so they survive failovers and recreated Ingresses.

use std::collections::{BTreeMap, BTreeSet};

use quorate_objects::fnv;
use serde::{Deserialize, Serialize};

use super::suspects::Suspects;
use super::weekly::{Usage, WEEK};

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
/// Delays after the first, second, … failure. At most four orders fall into one hour, and Let's
/// Encrypt allows five failed validations.
const BACKOFF: [i64; 5] = [MINUTE, 4 * MINUTE, 16 * MINUTE, HOUR, 4 * HOUR];
/// Long enough to keep a certificate that fails forever at the longest delay.
const RETENTION: i64 = 48 * HOUR;
/// The budgets are orders in this period. Let's Encrypt allows an account 300.
pub(super) const BUDGET_HOURS: i64 = 3;
pub(super) const NAMESPACE_BUDGET: usize = 50;
pub(super) const CLUSTER_BUDGET: usize = 250;
/// How long a claim outlives its Ingress. A host that moves to another namespace waits as long.
pub(super) const CLAIM_GRACE: i64 = 15 * MINUTE;
/// Bounds the size of a ledger. The oldest one yields.
const MAX_HOLDS: usize = 500;
const INTERRUPTED: &str = "the last order was interrupted by a change of leader";
const HELD: &str = "the CA has asked to wait";
const RECENTLY_ISSUED: &str = "a certificate for these hosts was issued recently";

/// The delay in seconds after this many failures.
pub(super) fn backoff(failures: usize) -> i64 {
    failures.min(BACKOFF.len()).checked_sub(1).map_or(0, |index| BACKOFF[index])
}

/// Identifies the orders for one set of hosts under one generation of the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Series(u64);

impl Series {
    pub fn new(hosts: &BTreeSet<String>, generation: u64) -> Self {
        let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
        Self(fnv(format!("{generation} {}", hosts.join(" ")).as_bytes()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(super) enum Outcome {
    /// The CA has the order. `key` is the private key of the future certificate.
    Open {
        url: String,
        key: String,
    },
    Failed {
        error: String,
    },
    Issued {
        renew_at: i64,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Attempt {
    series: Series,
    /// When it began, in Unix seconds.
    at: i64,
    outcome: Outcome,
}

/// A `Retry-After` of the CA. It can outlast an attempt, or precede one.
#[derive(Debug, Serialize, Deserialize)]
struct Hold {
    series: Series,
    until: i64,
}

/// What to do about a certificate that is missing or due.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Order { is_retry: bool },
    Resume { url: String, key: String, began: i64 },
    Wait { until: i64, cause: String },
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ledger {
    /// Hosts that the namespace requested when no other namespace named them.
    pub claims: BTreeSet<String>,
    /// The claims that are no longer requested, and when each ends.
    lapsing: BTreeMap<String, i64>,
    /// Oldest first.
    attempts: Vec<Attempt>,
    holds: Vec<Hold>,
    pub suspects: Suspects,
    pub usage: Usage,
}

impl Ledger {
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty()
            && self.attempts.is_empty()
            && self.holds.is_empty()
            && self.usage.is_empty()
    }

    /// Ends the claims that have not been requested for [`CLAIM_GRACE`]. Returns when the next ends.
    pub fn release(&mut self, requested: &BTreeSet<String>, now: i64) -> Option<i64> {
        let latest = now + CLAIM_GRACE;
        let end = |host: &String| self.lapsing.get(host).map_or(latest, |end| latest.min(*end));
        let unused = self.claims.difference(requested).map(|host| (host.clone(), end(host)));
        self.lapsing = unused.filter(|(_, end)| *end > now).collect();
        self.claims.retain(|host| requested.contains(host) || self.lapsing.contains_key(host));
        self.lapsing.values().min().copied()
    }

    /// Drops old attempts. Those that a wrong clock has dated in the future count from now.
    pub fn prune(&mut self, now: i64) {
        self.holds.retain(|hold| (now..now + WEEK + MINUTE).contains(&hold.until));
        self.suspects.prune(&self.claims, now);
        self.usage.prune(now);
        self.attempts.retain(|attempt| attempt.at > now - RETENTION);
        for attempt in self.attempts.iter_mut().filter(|attempt| attempt.at > now + MINUTE) {
            attempt.at = now;
        }
    }

    /// The orders that count against the budgets.
    pub fn recent_orders(&self, now: i64) -> usize {
        self.attempts.iter().filter(|attempt| attempt.at > now - BUDGET_HOURS * HOUR).count()
    }

    /// Allows no request for the series before `until`.
    pub fn hold(&mut self, series: Series, until: i64) {
        if self.holds.len() >= MAX_HOLDS {
            self.holds.remove(0);
        }
        self.holds.push(Hold { series, until });
    }

    pub fn next(&self, series: Series, now: i64) -> Next {
        let Some(hold) = self.holds.iter().find(|it| it.series == series && now < it.until) else {
            return self.next_by_attempts(series, now);
        };
        if let wait @ Next::Wait { .. } = self.next_by_attempts(series, hold.until) {
            return wait;
        }
        let cause = match self.attempts.iter().rfind(|it| it.series == series) {
            Some(Attempt { outcome: Outcome::Failed { error }, .. }) => format!("{error}; {HELD}"),
            _ => HELD.to_owned(),
        };
        Next::Wait { until: hold.until, cause }
    }

    fn next_by_attempts(&self, series: Series, now: i64) -> Next {
        let attempts = || self.attempts.iter().rev().filter(move |it| it.series == series);
        let Some(last) = attempts().next() else { return Next::Order { is_retry: false } };
        let cause = match &last.outcome {
            Outcome::Open { url, key } => {
                return Next::Resume { url: url.clone(), key: key.clone(), began: last.at };
            }
            Outcome::Failed { error } => error.as_str(),
            Outcome::Issued { .. } => RECENTLY_ISSUED,
        };
        let failed = attempts().take_while(|it| matches!(it.outcome, Outcome::Failed { .. }));
        // A certificate that is needed again before it is due has been lost, as when something
        // keeps deleting its Secret.
        let lost = attempts()
            .filter(|it| matches!(it.outcome, Outcome::Issued { renew_at } if renew_at > now));
        let failures = failed.count() + lost.count();
        let until = last.at + backoff(failures);
        if failures > 0 && now < until {
            Next::Wait { until, cause: cause.to_owned() }
        } else {
            Next::Order { is_retry: failures > 0 }
        }
    }

    /// Records an order that is about to be placed. It counts as failed until it is settled.
    pub fn begin(&mut self, series: Series, now: i64) {
        let outcome = Outcome::Failed { error: INTERRUPTED.to_owned() };
        self.attempts.push(Attempt { series, at: now, outcome });
    }

    /// Undoes [`Self::begin`].
    pub fn cancel(&mut self) {
        self.attempts.pop();
    }

    /// Sets the outcome of the series' last attempt.
    pub fn settle(&mut self, series: Series, outcome: Outcome) {
        if let Some(last) = self.attempts.iter_mut().rfind(|attempt| attempt.series == series) {
            last.outcome = outcome;
        }
    }
}

/// Whether a budget allows another order. Retries get only half of it, so that failing hosts leave
/// some to the others.
pub(super) fn is_within(budget: usize, used: usize, is_retry: bool) -> bool {
    used < if is_retry { budget / 2 } else { budget }
}

#[cfg(test)]
#[path = "ledger_test.rs"]
mod tests;
