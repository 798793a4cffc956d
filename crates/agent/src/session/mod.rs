//! gRPC sessions with the masters. The agent keeps one open to every master, so that a newly
//! elected leader is already receiving this node's heartbeats. Each session reconnects on its own,
//! and losing one never stops a pod. After a certificate renewal they move to new connections, one
//! at a time.

mod chunks;
pub mod connections;
mod rejection;
pub mod resumable;
pub mod streams;
mod task;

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

/// A problem that shows at every reconnect is logged at most this often.
pub const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// An event from a session to the agent's main loop.
pub enum SessionEvent {
    /// A master answered.
    Up {
        /// Number of the session; never used twice.
        session: u64,
        /// The master's URL.
        url: String,
        /// Its first message.
        welcome: v1::Welcome,
        /// For statuses.
        control: mpsc::Sender<ToMaster>,
        /// For streams that the master asks for.
        channel: Channel,
        /// Ends the session. The next one follows at once when this is sent to, and after the
        /// longest retry delay when it is dropped.
        reconnect: oneshot::Sender<()>,
    },
    /// A message came.
    Message {
        /// Of which session.
        session: u64,
        /// The message.
        message: FromMaster,
    },
    /// The session is over.
    Down {
        /// Which.
        session: u64,
    },
    /// A master takes this agent for another cluster's.
    Refused {
        /// The master's words.
        message: String,
    },
    /// A master refuses this agent: another machine holds the node's name.
    Duplicate {
        /// The master's words.
        message: String,
    },
    /// A master refuses this agent: a newer one of the same node is there.
    Replaced {
        /// The master's words.
        message: String,
    },
}

/// Registration data that every session sends to its master.
pub struct Hello {
    /// Name of the node.
    pub node_name: String,
    /// Set as soon as it is known.
    pub cluster_id: OnceLock<String>,
    /// The Node object.
    pub node_json: Bytes,
    /// Newer at each start.
    pub incarnation: u64,
    /// Tells this machine from others.
    pub machine: Arc<MachineId>,
    /// Of this node among those of the process.
    pub number: usize,
    /// Names the process when it has many nodes; empty for one.
    pub process: String,
    /// The node has no use for Services.
    pub without_services: bool,
    /// Shared by the nodes of the process.
    pub connections: Arc<Connections>,
}

/// Handle of the task that maintains a session.
struct SessionHandle {
    /// Name of the master that answered there last; empty: none has yet.
    master: String,
    end: CancellationToken,
}

/// The sessions of an agent.
pub struct Sessions {
    hello: Arc<Hello>,
    events: mpsc::Sender<SessionEvent>,
    /// By the master's URL.
    kept: BTreeMap<String, SessionHandle>,
    next: Arc<std::sync::atomic::AtomicU64>,
    /// The turn to move to a connection with a new certificate.
    move_turn: Arc<Semaphore>,
    cancel: CancellationToken,
}

impl Sessions {
    /// No sessions yet.
    #[must_use]
    pub fn new(
        hello: Arc<Hello>,
        events: mpsc::Sender<SessionEvent>,
        cancel: CancellationToken,
    ) -> Self {
        let move_turn = Arc::new(Semaphore::new(1));
        Self { hello, events, kept: BTreeMap::new(), next: Arc::default(), move_turn, cancel }
    }

    /// Keeps a session with this master from now on.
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
        // Keeps the session with one master; ends with the agent, or when another URL of that
        // master is kept.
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

    /// Is a session with the master at this URL kept?
    #[must_use]
    pub fn keeps(&self, url: &str) -> bool {
        self.kept.contains_key(url)
    }

    /// The master of this name has answered at `url`. A master ends the older of two sessions of
    /// a node, so of several URLs that lead to it one is kept: one that masters name if such a
    /// one is up, else the one that answered just now. Answers the URLs that are given up.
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
