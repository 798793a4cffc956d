//! Let's Encrypt's weekly rate limits, as token buckets over the certificates that were issued. ACME
//! cannot ask for a CA's limits, so those of other CAs only show in `Retry-After`.

use std::collections::{BTreeMap, BTreeSet};

use instant_acme::LetsEncrypt;
use quorate_objects::fnv;
use serde::{Deserialize, Serialize};

pub(super) const WEEK: i64 = 7 * 24 * 60 * 60;
const PER_HOST_SET: i64 = 5;
const PER_DOMAIN: i64 = 50;
/// Bounds the size of a ledger.
const MAX_BUCKETS: usize = 2000;
/// Public suffixes below a country's domain, as in `co.uk`.
const SECOND_LEVELS: [&str; 9] = ["ac", "co", "com", "edu", "gov", "ne", "net", "or", "org"];

/// One limit that a certificate counts against.
pub(super) struct Limit {
    key: u64,
    pub per_week: i64,
    /// What it applies to, for messages.
    pub subject: String,
}

/// The limits for a certificate. Renewals are exempt from those of domains.
pub(super) fn limits(directory: &str, hosts: &BTreeSet<String>, is_renewal: bool) -> Vec<Limit> {
    if directory != LetsEncrypt::Production.url() {
        return Vec::new();
    }
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
    let key = fnv(format!("hosts {}", hosts.join(" ")).as_bytes());
    let mut all = vec![Limit { key, per_week: PER_HOST_SET, subject: "the same hosts".to_owned() }];
    if !is_renewal {
        for subject in hosts.into_iter().map(registered_domain).collect::<BTreeSet<_>>() {
            all.push(Limit { key: fnv(subject.as_bytes()), per_week: PER_DOMAIN, subject });
        }
    }
    all
}

/// An estimate without the Public Suffix List.
fn registered_domain(host: &str) -> String {
    let labels: Vec<&str> = host.split('.').collect();
    let count = match labels.as_slice() {
        [.., second, top] if top.len() == 2 && SECOND_LEVELS.contains(second) => 3,
        _ => 2,
    };
    labels[labels.len().saturating_sub(count)..].join(".")
}

impl Limit {
    /// From when it allows another certificate, given the usage of all namespaces.
    pub fn free_at<'a>(&self, usage: impl Iterator<Item = &'a Usage>) -> i64 {
        let mut times: Vec<i64> =
            usage.filter_map(|it| it.0.get(&self.key)).flatten().copied().collect();
        times.sort_unstable();
        let refill = WEEK / self.per_week;
        let full_at = times.into_iter().fold(0, |full_at, time| time.max(full_at) + refill);
        full_at - WEEK + refill
    }
}

/// When a namespace's certificates of the last week were issued, by limit.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Usage(BTreeMap<u64, Vec<i64>>);

impl Usage {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn record(&mut self, limits: &[Limit], now: i64) {
        for limit in limits.iter().take(MAX_BUCKETS.saturating_sub(self.0.len())) {
            self.0.entry(limit.key).or_default().push(now);
        }
    }

    /// Times that a wrong clock has put in the future count from now.
    pub fn prune(&mut self, now: i64) {
        self.0.retain(|_, times| {
            *times =
                times.iter().map(|time| now.min(*time)).filter(|it| *it > now - WEEK).collect();
            !times.is_empty()
        });
    }
}

#[cfg(test)]
#[path = "weekly_test.rs"]
mod tests;
