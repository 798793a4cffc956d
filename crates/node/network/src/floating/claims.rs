//! Arbitration between two nodes that announce one floating address. No I/O.
//!
//! A node that is cut off from the masters does not learn from them that its address has moved. So
//! each announcement carries the revision of the Service that assigns the address, and the lower
//! revision yields.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

/// How long a claim counts. It covers a restart of the claimant's agent: the lifetime of its address,
/// and the time for which the new agent only listens.
const CLAIM_LIFETIME: Duration = Duration::from_secs(30);

/// Addresses, each with the revision of the Service that assigns it.
pub(super) type Revisions = BTreeMap<Ipv4Addr, u64>;

/// The content of an announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub ip: Ipv4Addr,
    pub mac: [u8; 6],
    /// Zero from a program that sends none.
    pub revision: u64,
}

/// For each of this node's addresses, the last claim that outranks its own, and when it was heard.
#[derive(Default)]
pub(super) struct Rivals(BTreeMap<Ipv4Addr, (Claim, Instant)>);

impl Rivals {
    /// Records the claims `heard`. Returns the addresses that an older holder has announced, which
    /// has drawn the clients to it.
    pub fn update(&mut self, own: &Revisions, heard: &[Claim], now: Instant) -> Vec<Ipv4Addr> {
        let is_newer = |claim: &Claim| own.get(&claim.ip).is_some_and(|own| claim.revision > *own);
        let is_older = |claim: &Claim| own.get(&claim.ip).is_some_and(|own| claim.revision < *own);
        self.0.retain(|_, (claim, at)| is_newer(claim) && now < *at + CLAIM_LIFETIME);
        self.0.extend(heard.iter().copied().filter(is_newer).map(|claim| (claim.ip, (claim, now))));
        heard.iter().copied().filter(is_older).map(|claim| claim.ip).collect()
    }

    /// Whether a newer holder has the address.
    pub fn hold(&self, ip: Ipv4Addr) -> bool {
        self.0.contains_key(&ip)
    }

    /// The claims that this node yields to.
    pub fn claims(&self) -> impl Iterator<Item = Claim> {
        self.0.values().map(|(claim, _)| *claim)
    }
}

#[cfg(test)]
#[path = "claims_test.rs"]
mod tests;
