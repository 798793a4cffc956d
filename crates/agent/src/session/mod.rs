//! gRPC sessions with the masters. The agent keeps one open to every master, so that a newly
//! elected leader is already receiving this node's heartbeats. Each session reconnects on its own,
//! and losing one never stops a pod. After a certificate renewal they move to new connections, one
//! at a time.

mod chunks;
pub mod connections;
mod image_store;
mod log_archive;
mod node_logs;
mod rejection;
mod restart;
pub mod resumable;
pub mod streams;
mod task;
mod volume_backup;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1;
use quorate_proto::v1::agent_message::Message as ToMaster;
use quorate_proto::v1::master_message::Message as FromMaster;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tracing::{debug, info};

use self::connections::Connections;
use self::task::SessionTask;
use crate::machine::MachineId;

/// Minimum interval between logs of a problem that recurs at every reconnect.
pub const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// An event from a session to the agent's main loop.
pub enum SessionEvent {
    /// A session was established.
    Up {
        /// Session ID, which is never reused.
        session: u64,
        url: String,
        welcome: v1::Welcome,
        /// Sends statuses to the master.
        control: mpsc::Sender<ToMaster>,
        /// Carries the streams that the master requests.
        channel: Channel,
        /// Ends the session. Sending on it reconnects without delay; dropping it reconnects after
        /// the maximum backoff.
        reconnect: oneshot::Sender<()>,
    },
    Message {
        session: u64,
        message: FromMaster,
    },
    Down {
        session: u64,
    },
    /// A master rejected this agent as belonging to another cluster.
    Refused {
        message: String,
    },
    /// A master rejected this agent because another machine has the node's name.
    Duplicate {
        message: String,
    },
    /// A master rejected this agent because a newer instance of it is connected.
    Replaced {
        message: String,
    },
}

/// Registration data that every session sends to its master.
pub struct Hello {
    pub node_name: String,
    /// Set once the cluster ID is known.
    pub cluster_id: OnceLock<String>,
    pub node_json: Bytes,
    /// Increases at every agent start.
    pub incarnation: u64,
    /// Distinguishes this machine from others that claim the same node name.
    pub machine: Arc<MachineId>,
    /// Index of this node among the nodes of the process.
    pub number: usize,
    /// Identifies a multi-node process; empty if the process has a single node.
    pub process: String,
    /// Whether the node opts out of receiving Services.
    pub without_services: bool,
    /// Shared by the nodes of the process.
    pub connections: Arc<Connections>,
}

struct SessionHandle {
    /// Name of the master that last responded at this URL; empty if none has yet.
    master: String,
    end: CancellationToken,
}

pub struct Sessions {
    hello: Arc<Hello>,
    events: mpsc::Sender<SessionEvent>,
    /// Keyed by the master's URL.
    kept: BTreeMap<String, SessionHandle>,
    next: Arc<std::sync::atomic::AtomicU64>,
    /// Ensures that only one session at a time moves to a connection with a new certificate.
    move_turn: Arc<Semaphore>,
    cancel: CancellationToken,
}

impl Sessions {
    #[must_use]
    pub fn new(
        hello: Arc<Hello>,
        events: mpsc::Sender<SessionEvent>,
        cancel: CancellationToken,
    ) -> Self {
        let move_turn = Arc::new(Semaphore::new(1));
        Self { hello, events, kept: BTreeMap::new(), next: Arc::default(), move_turn, cancel }
    }

    /// Starts maintaining a session with the master at `url`.
    pub fn add(&mut self, url: &str) {
        let url = url.trim_end_matches('/');
        if url.is_empty() || self.keeps(url) {
            return;
        }
        let end = self.cancel.child_token();
        self.kept.insert(url.to_owned(), SessionHandle { master: String::new(), end: end.clone() });
        let task = SessionTask {
            url: url.to_owned(),
            hello: self.hello.clone(),
            events: self.events.clone(),
            next: self.next.clone(),
            move_turn: self.move_turn.clone(),
        };
        // Session task for one master. It ends with the agent, or when this URL is dropped.
        tokio::spawn(async move { end.run_until_cancelled(task.keep()).await });
    }

    /// Stops connecting to masters that are not `wanted` any more.
    pub fn retain(&mut self, wanted: impl Fn(&str) -> bool) {
        self.kept.retain(|url, kept| {
            let keep = wanted(url);
            if !keep {
                debug!(url, "dropped a master that is no longer a member");
                kept.end.cancel();
            }
            keep
        });
    }

    #[must_use]
    pub fn keeps(&self, url: &str) -> bool {
        self.kept.contains_key(url)
    }

    /// Records that `master` responded at `url`, and drops duplicate URLs of that master, because a
    /// master closes the older of a node's two sessions. Prefers a URL that the masters advertise
    /// (`named`) if it is `up`, and otherwise `url`. Returns the dropped URLs.
    pub fn deduplicate_urls(
        &mut self,
        url: &str,
        master: &str,
        named: impl Fn(&str) -> bool,
        up: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let Some(kept) = self.kept.get_mut(url).filter(|_| !master.is_empty()) else {
            return Vec::new();
        };
        master.clone_into(&mut kept.master);
        let of_master =
            |(other, kept): &(&String, &SessionHandle)| *other != url && kept.master == master;
        let others: Vec<&String> =
            self.kept.iter().filter(of_master).map(|(other, _)| other).collect();
        let better = !named(url) && others.iter().any(|other| named(other) && up(other));
        let mut given_up: Vec<String> =
            others.into_iter().filter(|other| !named(other)).cloned().collect();
        given_up.extend(better.then(|| url.to_owned()));
        for url in &given_up {
            info!(master, url, "dropped duplicate URL of a master");
            if let Some(kept) = self.kept.remove(url) {
                kept.end.cancel();
            }
        }
        given_up
    }
}

#[cfg(test)]
#[path = "session_test.rs"]
mod tests;
