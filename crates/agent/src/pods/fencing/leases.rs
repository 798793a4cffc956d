//! The leases of a node's fenced pods, and the clock that they run on.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::kill;

/// The time since boot. Unlike `Instant`, it includes the time that the machine was suspended.
pub fn now() -> Duration {
    // Linux always has this clock. Without it, every lease would count as expired.
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::MAX, Duration::from)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub cgroup: PathBuf,
    /// The pod's own IP, while it has one.
    pub ip: Option<IpAddr>,
    /// When the lease expires, on the clock of [`now`]. `None` until the leader's first response:
    /// the pod cannot start, but one that an agent without fencing started is not killed.
    pub deadline: Option<Duration>,
}

impl Lease {
    pub fn is_valid(&self, now: Duration) -> bool {
        self.deadline.is_some_and(|deadline| now < deadline)
    }

    pub fn is_expired(&self, now: Duration) -> bool {
        self.deadline.is_some_and(|deadline| now >= deadline)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Leases {
    /// The incarnation of the agent that maintains them.
    pub incarnation: u64,
    /// By pod uid.
    pub pods: BTreeMap<String, Lease>,
    /// When the request of the last applied response was sent.
    renewed: Duration,
}

/// A request to the leader.
pub struct Renewal {
    sent: Duration,
    /// The response is a verdict only on the pods that the node knew when it asked.
    uids: Vec<String>,
}

impl Leases {
    /// Begins a request. `now` must be read before it is sent.
    pub fn request(&self, now: Duration) -> Renewal {
        Renewal { sent: now, uids: self.pods.keys().cloned().collect() }
    }

    /// Applies the leader's response, in which `granted` looks up the lease of a uid. Leases count
    /// from the request, so a delay only shortens them. One that is not granted ends at once.
    pub fn apply(&mut self, renewal: &Renewal, granted: impl Fn(&str) -> Option<Duration>) {
        if renewal.sent < self.renewed {
            return;
        }
        self.renewed = renewal.sent;
        for uid in &renewal.uids {
            if let Some(lease) = self.pods.get_mut(uid) {
                let deadline = granted(uid).and_then(|length| renewal.sent.checked_add(length));
                lease.deadline = Some(deadline.unwrap_or_default());
            }
        }
    }

    /// Whether the pod has a valid lease from a request that was sent no earlier than `since`.
    pub fn is_confirmed(&self, uid: &str, since: Duration, now: Duration) -> bool {
        self.renewed >= since && self.pods.get(uid).is_some_and(|lease| lease.is_valid(now))
    }

    /// Forgets the pods that have no cgroup. An empty one is still guarded, because the runtime may
    /// yet finish a start that it began under a valid lease.
    pub fn prune(&mut self) {
        self.pods.retain(|_, lease| lease.cgroup.exists());
    }

    /// Kills the pods whose lease has expired. Returns the uids of those that still had processes.
    pub fn enforce(&self, now: Duration) -> Vec<String> {
        let expired = self.pods.iter().filter(|(_, lease)| lease.is_expired(now));
        expired.filter(|(_, lease)| kill::all(&lease.cgroup)).map(|(uid, _)| uid.clone()).collect()
    }
}

#[cfg(test)]
#[path = "leases_test.rs"]
mod tests;
