//! Deterministic simulation of the masters' Raft configuration and state machine on a virtual
//! network, disk and clock. A simulated minute takes milliseconds, and a seed reproduces its run.
//!
//! Everything below openraft is simulated: delayed and lost messages, partitions, slow fsyncs, and
//! crashes that lose unsynced writes. openraft itself, configured from [`Options`](crate::Options),
//! and `quorate_store`'s state machine are real.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::impls::leader_id_std;
use parking_lot::Mutex;
use quorate_store::{CommandResult, MemberId};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::raft::types::{MemberNode, Proposal};

mod network;
mod runtime;
mod storage;
#[path = "simulation_test.rs"]
mod tests;

use network::SimulatedNetwork;
use runtime::Runtime;
use storage::{Disk, Replica};

openraft::declare_raft_types!(
    /// As [`TypeConfig`](crate::raft::types::TypeConfig), on the simulation's runtime.
    pub(crate) Simulated:
        D = Proposal,
        R = CommandResult,
        NodeId = MemberId,
        Node = MemberNode,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, MemberId>,
        AsyncRuntime = Runtime,
);

impl crate::reads::quorum::Config for Simulated {}

type Raft = openraft::Raft<Simulated, Replica>;
type Entry = openraft::type_config::alias::EntryOf<Simulated>;
type LogId = openraft::type_config::alias::LogIdOf<Simulated>;
type Vote = openraft::type_config::alias::VoteOf<Simulated>;
type StoredMembership = openraft::type_config::alias::StoredMembershipOf<Simulated>;
type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Simulated>;

/// A deliberate bug, to verify that the simulation detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    None,
    /// Log writes are acknowledged before they are on disk.
    EarlyAcknowledgement,
    /// Votes are not fsynced.
    ForgottenVote,
    /// The leader serves reads without confirming its leadership.
    LocalReads,
    /// A follower confirms the leader's term regardless of its own.
    FalseConfirmation,
}

/// One run of a master's process, from start to crash.
#[derive(Clone)]
struct Process {
    /// Unique per start. Messages to or from a crashed process are dropped, even if its tasks still
    /// run.
    number: u64,
    raft: Raft,
    replica: Replica,
}

/// Shared simulation state: masters, network faults and the seeded RNG.
struct World {
    defect: Defect,
    random: Mutex<StdRng>,
    alive: Mutex<BTreeMap<MemberId, Process>>,
    disks: BTreeMap<MemberId, Arc<Disk>>,
    /// Partitioned links, as (from, to).
    cut: Mutex<BTreeSet<(MemberId, MemberId)>>,
    /// Probability that a message is lost.
    loss: Mutex<f64>,
    /// Invariant violations found so far.
    violations: Mutex<Vec<String>>,
    lives: Mutex<u64>,
}

impl World {
    fn new(seed: u64, masters: u64, defect: Defect) -> Arc<Self> {
        Arc::new(Self {
            defect,
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            alive: Mutex::default(),
            disks: (1..=masters).map(|id| (id, Arc::default())).collect(),
            cut: Mutex::default(),
            loss: Mutex::default(),
            violations: Mutex::default(),
            lives: Mutex::default(),
        })
    }

    fn random_in(&self, range: std::ops::Range<u64>) -> u64 {
        self.random.lock().random_range(range)
    }

    fn chance(&self, probability: f64) -> bool {
        self.random.lock().random_bool(probability)
    }

    fn violation(&self, text: String) {
        self.violations.lock().push(text);
    }

    fn alive(&self, id: MemberId) -> Option<Process> {
        self.alive.lock().get(&id).cloned()
    }

    fn is_alive(&self, id: MemberId, process: u64) -> bool {
        self.alive.lock().get(&id).is_some_and(|running| running.number == process)
    }

    /// A random latency for a message or an fsync, with occasional 20-fold outliers.
    fn delay(&self, micros: std::ops::Range<u64>) -> Duration {
        let slow = if self.chance(0.02) { 20 } else { 1 };
        Duration::from_micros(self.random_in(micros) * slow)
    }

    /// Starts a master from the contents of its disk.
    async fn start(self: &Arc<Self>, id: MemberId, config: &Arc<openraft::Config>) {
        let number = {
            let mut lives = self.lives.lock();
            *lives += 1;
            *lives
        };
        let disk = Arc::clone(&self.disks[&id]);
        let log = disk.open(self, number);
        let replica = Replica::new(id, &disk, self);
        let network = SimulatedNetwork { world: Arc::clone(self), from: id, process: number };
        let raft = Raft::new(id, Arc::clone(config), network, log, replica.clone()).await;
        match raft {
            Ok(raft) => drop(self.alive.lock().insert(id, Process { number, raft, replica })),
            Err(error) => self.violation(format!("master {id} cannot start: {error}")),
        }
    }

    /// Simulates a power loss: the process dies and unsynced writes are lost.
    async fn crash(&self, id: MemberId) {
        let process = self.alive.lock().remove(&id);
        self.disks[&id].crash();
        if let Some(process) = process {
            // The process is already disconnected; this only cleans up its tasks.
            let _ = process.raft.shutdown().await;
        }
    }
}
