//! Node heartbeat tracker: the time of each node's last heartbeat, received by this master or
//! reported by another. Kept in memory; not replicated through Raft.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use quorate_store::{MemberId, StallHistory, Store};
use tokio::sync::watch;

use crate::peer_query::{self, Query, Response};
use crate::probe_reports::ProbeReports;

/// A longer gap between heartbeats is an outage, not a stall, and does not extend the grace period.
const MAX_STALL: Duration = Duration::from_secs(4);

/// Node liveness, read by the node monitor. It is updated by the nodes' sessions with this master
/// and by queries to other masters.
#[derive(Default)]
pub struct Heartbeats {
    nodes: RwLock<HashMap<String, LastHeartbeat>>,
    /// For each connected node that has not applied this master's assignments yet, when it
    /// connected.
    unsynced: RwLock<HashMap<String, Instant>>,
    changes: watch::Sender<u64>,
    pub probes: ProbeReports,
}

/// The time of a node's last heartbeat.
#[derive(Clone, Copy)]
struct LastHeartbeat {
    /// The last heartbeat received by this master, if any.
    here: Option<Instant>,
    /// The last heartbeat received by any master; never earlier than `here`.
    anywhere: Instant,
    /// The gaps between heartbeats received by this master.
    stalls: StallHistory,
}

impl LastHeartbeat {
    fn first(here: Option<Instant>, anywhere: Instant) -> Self {
        Self { here, anywhere, stalls: StallHistory::default() }
    }

    fn record(&mut self, when: Instant) {
        let gap = self.here.map(|last| when.saturating_duration_since(last));
        if let Some(gap) = gap.filter(|gap| *gap <= MAX_STALL) {
            self.stalls.record(gap, when);
        }
        (self.here, self.anywhere) = (Some(when), when);
    }
}

impl Heartbeats {
    /// Records a heartbeat that this master has just received.
    pub fn record(&self, node: &str) {
        self.record_all([node], Instant::now());
    }

    /// Records heartbeats that this master received at `when`.
    pub fn record_all<'a>(&self, nodes: impl IntoIterator<Item = &'a str>, when: Instant) {
        let heard = LastHeartbeat::first(Some(when), when);
        let mut known = self.nodes.write();
        let mut new = false;
        for node in nodes {
            match known.get_mut(node) {
                Some(entry) => entry.record(when),
                None => new |= known.insert(node.to_owned(), heard).is_none(),
            }
        }
        drop(known);
        if new {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// The node's last known heartbeat on any master.
    #[must_use]
    pub fn last(&self, node: &str) -> Option<Instant> {
        self.nodes.read().get(node).map(|heard| heard.anywhere)
    }

    /// The node's last heartbeat received by this master.
    #[must_use]
    pub fn last_here(&self, node: &str) -> Option<Instant> {
        self.nodes.read().get(node)?.here
    }

    /// The time to add to the node's `grace` period because it or this master has stalled recently.
    /// At most `grace`.
    #[must_use]
    pub fn extra_grace(&self, node: &str, grace: Duration, now: Instant) -> Duration {
        let timeout = self.nodes.read().get(node).map(|heard| heard.stalls.timeout(grace, now));
        timeout.unwrap_or(grace).saturating_sub(grace).min(grace)
    }

    /// Records that the node has opened a session. A node that reconnects without having synced
    /// keeps its first timestamp.
    pub fn expect_sync(&self, node: &str) {
        self.unsynced.write().entry(node.to_owned()).or_insert_with(Instant::now);
    }

    /// Records that the node has applied this master's assignments.
    pub fn record_sync(&self, node: &str) {
        self.unsynced.write().remove(node);
    }

    /// When the node connected, if it has not applied its assignments yet.
    #[must_use]
    pub fn unsynced_since(&self, node: &str) -> Option<Instant> {
        self.unsynced.read().get(node).copied()
    }

    pub fn remove(&self, node: &str) {
        self.record_sync(node);
        if self.nodes.write().remove(node).is_some() {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Keeps the records that `keep` accepts, given their key and age.
    pub(crate) fn retain(&self, now: Instant, keep: impl Fn(&str, Duration) -> bool) {
        let age = |at: Instant| now.saturating_duration_since(at);
        let mut known = self.nodes.write();
        known.retain(|key, heard| keep(key, age(heard.anywhere)));
        self.unsynced.write().retain(|node, at| known.contains_key(node) || keep(node, age(*at)));
    }

    /// Notifies when a node sends its first heartbeat or is removed.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Queries the other masters for the last heartbeats of `nodes`, and records their responses.
    /// Returns how many of the nodes each master has seen within `recent`. Takes one round trip, or
    /// `timeout` if a master does not respond.
    pub(crate) async fn query_peers(
        &self,
        store: &dyn Store,
        nodes: Vec<String>,
        recent: Duration,
        timeout: Duration,
    ) -> Vec<(MemberId, usize)> {
        // Ages are measured back from the time of the query, which errs towards older heartbeats.
        let asked = Instant::now();
        let responses = peer_query::ask(store, &Query { nodes, topic: None }, timeout).await;
        let count = |(member, response): (MemberId, Response)| {
            (member, self.note(response.ages_ms, asked, recent))
        };
        responses.into_iter().map(count).collect()
    }

    /// Milliseconds since the last heartbeat of each of `nodes` that this master has seen.
    pub(crate) fn ages_ms(&self, nodes: Vec<String>) -> HashMap<String, u64> {
        let known = self.nodes.read();
        // Report only heartbeats received directly; relayed ones would circulate between masters
        // forever.
        let age = |node: String| {
            let age = known.get(&node)?.here?.elapsed();
            Some((node, u64::try_from(age.as_millis()).unwrap_or(u64::MAX)))
        };
        nodes.into_iter().filter_map(age).collect()
    }

    fn note(&self, ages_ms: HashMap<String, u64>, asked: Instant, recent: Duration) -> usize {
        let mut known = self.nodes.write();
        let mut heard = 0;
        for (node, age) in ages_ms {
            let age = Duration::from_millis(age);
            // Ignore a heartbeat from before this machine booted.
            let Some(when) = asked.checked_sub(age) else { continue };
            let entry = known.entry(node).or_insert(LastHeartbeat::first(None, when));
            entry.anywhere = entry.anywhere.max(when);
            heard += usize::from(age < recent);
        }
        heard
    }
}

#[cfg(test)]
#[path = "heartbeats_test.rs"]
mod tests;
