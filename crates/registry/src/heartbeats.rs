//! Node heartbeat tracker: the time of each node's last heartbeat, received by this master or
//! reported by another. Kept in memory; not replicated through Raft.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use quorate_store::{MemberId, StallHistory, Store};
use tokio::sync::watch;

use crate::peer_query::{self, Query, Response};

/// A longer gap between heartbeats is an outage, not a stall, and does not extend the grace period.
const MAX_STALL: Duration = Duration::from_secs(4);

/// Liveness of nodes, fed by their sessions with this master, and by what other masters say when
/// they are asked; read by the node monitor.
pub struct Heartbeats {
    nodes: RwLock<HashMap<String, LastHeartbeat>>,
    /// Since when nodes have been connected without applying assignments from this master.
    unsynced: RwLock<HashMap<String, Instant>>,
    changes: watch::Sender<u64>,
}

/// The time of a node's last heartbeat.
#[derive(Clone, Copy)]
struct LastHeartbeat {
    /// By this master, if it ever was.
    here: Option<Instant>,
    /// By any master; never before `here`.
    anywhere: Instant,
    /// The gaps between those that arrived here.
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

impl Default for Heartbeats {
    fn default() -> Self {
        Self {
            nodes: RwLock::default(),
            unsynced: RwLock::default(),
            changes: watch::Sender::new(0),
        }
    }
}

impl Heartbeats {
    /// The node was heard here, now.
    pub fn record(&self, node: &str) {
        self.record_all([node], Instant::now());
    }

    /// All of these nodes were heard here at `when`.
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

    /// When the node was last heard by any master, as far as this one knows.
    #[must_use]
    pub fn last(&self, node: &str) -> Option<Instant> {
        self.nodes.read().get(node).map(|heard| heard.anywhere)
    }

    /// When the node was last heard by this master itself.
    #[must_use]
    pub fn last_here(&self, node: &str) -> Option<Instant> {
        self.nodes.read().get(node)?.here
    }

    /// How much longer than `grace` the node may be silent, because it or this master has stalled
    /// recently. At most `grace` again.
    #[must_use]
    pub fn extra_grace(&self, node: &str, grace: Duration, now: Instant) -> Duration {
        let timeout = self.nodes.read().get(node).map(|heard| heard.stalls.timeout(grace, now));
        timeout.unwrap_or(grace).saturating_sub(grace).min(grace)
    }

    /// The node has opened a session. One that reconnects without ever syncing keeps its first time.
    pub fn expect_sync(&self, node: &str) {
        self.unsynced.write().entry(node.to_owned()).or_insert_with(Instant::now);
    }

    /// The node has applied this master's assignments.
    pub fn record_sync(&self, node: &str) {
        self.unsynced.write().remove(node);
    }

    /// Since when the node has been connected without applying assignments, if it is.
    #[must_use]
    pub fn unsynced_since(&self, node: &str) -> Option<Instant> {
        self.unsynced.read().get(node).copied()
    }

    /// Forgets a node.
    pub fn remove(&self, node: &str) {
        self.record_sync(node);
        if self.nodes.write().remove(node).is_some() {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Changes when a node is heard for the first time, or forgotten.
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
        // Ages count from here: a little too old is on the safe side.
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
        // Only what was heard here: hearsay would go round for ever.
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
            // Before this machine was started: as good as never.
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
