//! The hosts that the CA has refused or that fail the route check, and the choice of hosts for the next
//! order. An order fails as a whole, so those hosts are left out until the others have their certificate.

use std::collections::{BTreeMap, BTreeSet};

use quorate_pki::SiteCertificate;
use serde::{Deserialize, Serialize};

const HOUR: i64 = 60 * 60;
const DAY: i64 = 24 * HOUR;
/// A host that has not been tried for this long is forgotten.
const RETENTION: i64 = 2 * DAY;

/// The times of a host's consecutive refusals, in Unix seconds.
#[derive(Debug, Serialize, Deserialize)]
struct Refusals {
    first: i64,
    last: i64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Suspects(BTreeMap<String, Refusals>);

impl Suspects {
    pub fn prune(&mut self, claims: &BTreeSet<String>, now: i64) {
        self.0.retain(|host, it| claims.contains(host) && (now - it.last).abs() < RETENTION);
    }

    /// Records the CA's verdict on an order, which clears the hosts that it has not refused.
    pub fn record(&mut self, ordered: &BTreeSet<String>, refused: &BTreeSet<String>, now: i64) {
        for host in ordered {
            if refused.contains(host) {
                self.0.entry(host.clone()).or_insert(Refusals { first: now, last: now }).last = now;
            } else {
                self.0.remove(host);
            }
        }
    }

    /// Records a failed route check. If all hosts are `broken`, the controller is at fault.
    pub fn record_route(&mut self, hosts: &BTreeSet<String>, broken: &BTreeSet<String>, now: i64) {
        if !broken.is_empty() && broken != hosts {
            // In whole hours, so that the frequent checks do not each rewrite the ledger.
            self.record(hosts, broken, now - now % HOUR);
        }
    }

    /// Which of `hosts` to order now: a renewal first, then new hosts, then the refused ones again.
    /// None if `current` has them all and is not due.
    pub fn choose(
        &self,
        hosts: &BTreeSet<String>,
        current: Option<&SiteCertificate>,
        is_due: bool,
        now: i64,
    ) -> BTreeSet<String> {
        let (mut kept, mut new): (BTreeSet<String>, BTreeSet<String>) = hosts
            .iter()
            .cloned()
            .partition(|host| current.is_some_and(|it| it.hosts.contains(host)));
        if new.is_empty() && !is_due {
            return new;
        }
        new.retain(|host| !self.0.contains_key(host));
        // A refusal may be transient, so a host keeps a valid certificate while the others can wait.
        if let Some(current) = current {
            let is_late = now >= current.not_after - (current.not_after - current.not_before) / 6;
            let is_awaited = !new.is_empty() || now < current.renew_at();
            let is_lost = |it: &Refusals| is_late || (is_awaited && it.last - it.first >= DAY);
            kept.retain(|host| !self.0.get(host).is_some_and(is_lost));
        }
        if is_due && !kept.is_empty() {
            kept
        } else if new.is_empty() {
            hosts.clone()
        } else {
            &kept | &new
        }
    }
}

#[cfg(test)]
#[path = "suspects_test.rs"]
mod tests;
