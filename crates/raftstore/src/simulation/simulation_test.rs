//! Simulation tests: run clients against a cluster under random faults, then check the invariants.
//!
//! `QUORATE_SIMULATION_SEEDS=FIRST..END` runs that range of seeds instead of the default few.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use openraft::AsyncRuntime as _;
use openraft::ReadPolicy;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use parking_lot::Mutex;
use prost::Message as _;
use quorate_store::{Command, MemberId, TxnRequest};
use tokio::time::{Instant, sleep, timeout};

use super::{Defect, Runtime, World};
use crate::raft::types::{MemberNode, Proposal};
use crate::reads::quorum;
use crate::{InitialMember, Options};

/// Duration of the client workload and fault injection.
const RUN_DURATION: Duration = Duration::from_secs(20);
/// How long the cluster may take to serve again and converge after all faults are healed.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(15);
/// Number of clients. Each is the only writer of its key.
const CLIENTS: u64 = 4;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Bounds on the value of one client's key. The n-th write stores the value n.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    /// A read that starts now must return at least this value.
    least: u64,
    /// No read may return more than this value.
    most: u64,
}

struct Clients {
    world: Arc<World>,
    keys: Mutex<BTreeMap<u64, Known>>,
    acknowledged: Mutex<DefaultHasher>,
    count: Mutex<u64>,
}

fn key(client: u64) -> String {
    format!("key-{client}")
}

fn proposal(command: &Command) -> Proposal {
    Proposal::new(vec![command.encode_to_vec().into()])
}

/// Which master to try after a failed request.
enum Next {
    Leader(Option<MemberId>),
    Anybody,
}

impl Clients {
    fn anybody(&self) -> MemberId {
        1 + self.world.random_in(0..self.world.disks.len() as u64)
    }

    async fn propose(&self, to: MemberId, command: &Command) -> Result<(), Next> {
        let Some(process) = self.world.alive(to) else { return Err(Next::Anybody) };
        sleep(self.world.delay(50..1_000)).await;
        match timeout(CLIENT_TIMEOUT, process.raft.client_write(proposal(command))).await {
            Ok(Ok(_)) if self.world.is_alive(to, process.number) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(Next::Leader(forward.leader_id))
            }
            _ => Err(Next::Anybody),
        }
    }

    /// Retries one write, with the same request ID, until it is acknowledged.
    async fn write(&self, client: u64, until: Instant) {
        let value = {
            let mut keys = self.keys.lock();
            let known = keys.entry(client).or_default();
            known.most = known.least + 1;
            known.most
        };
        let mut command = Command::from(TxnRequest::put(key(client), value.to_string()));
        command.request_id = format!("{client}/{value}").into_bytes().into();
        let mut to = self.anybody();
        while Instant::now() < until {
            match self.propose(to, &command).await {
                Ok(()) => {
                    let at = Instant::now();
                    (client, value, at.duration_since(until - RUN_DURATION).as_micros())
                        .hash(&mut *self.acknowledged.lock());
                    *self.count.lock() += 1;
                    let mut keys = self.keys.lock();
                    let known = keys.entry(client).or_default();
                    known.least = known.least.max(value);
                    return;
                }
                Err(Next::Leader(Some(leader))) => to = leader,
                Err(_) => {
                    to = self.anybody();
                    sleep(Duration::from_millis(self.world.random_in(5..50))).await;
                }
            }
        }
    }

    /// Reads the key of `client` linearizably and checks the value.
    async fn read(&self, client: u64) {
        let before = self.keys.lock().get(&client).copied().unwrap_or_default();
        let mut to = self.anybody();
        for _ in 0..3 {
            let Some(process) = self.world.alive(to) else { return };
            let leads = process.raft.server_metrics().borrow_watched().state == ServerState::Leader;
            if self.world.defect == Defect::LocalReads && leads {
                return self.judge(client, before, process.replica.get(&key(client)));
            }
            let asked = process.raft.ensure_linearizable(ReadPolicy::ReadIndex);
            match timeout(CLIENT_TIMEOUT, asked).await {
                Ok(Ok(_)) if self.world.is_alive(to, process.number) => {
                    return self.judge(client, before, process.replica.get(&key(client)));
                }
                Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                    let Some(leader) = forward.leader_id else { return };
                    to = leader;
                }
                _ => return,
            }
        }
    }

    /// Like `read`, but uses the two-member ReadIndex fast path between random members, with a
    /// random delay and ignoring partitions.
    async fn read_by_two(&self, client: u64) -> Option<()> {
        let before = self.keys.lock().get(&client).copied().unwrap_or_default();
        let follower = self.world.alive(self.anybody())?;
        let mut said = quorum::confirmation(&follower.raft).await.ok()?;
        sleep(self.world.delay(50..5_000)).await;
        let leader = self.world.alive(self.anybody())?;
        if self.world.defect == Defect::FalseConfirmation {
            said.term = quorum::confirmation(&leader.raft).await.ok()?.term;
        }
        let index = quorum::confirmed_index(&leader.raft, said).await?;
        let reader = if self.world.chance(0.5) { leader } else { follower };
        reader
            .raft
            .wait(Some(CLIENT_TIMEOUT))
            .applied_index_at_least(Some(index), "read")
            .await
            .ok()?;
        let lives = self.world.is_alive(*reader.raft.node_id(), reader.number);
        lives.then(|| self.judge(client, before, reader.replica.get(&key(client))))
    }

    fn judge(&self, client: u64, before: Known, (value, version): (u64, u64)) {
        let mut keys = self.keys.lock();
        let known = keys.entry(client).or_default();
        if value < before.least || value > known.most {
            self.world.violation(format!(
                "{}: {value} was read, it must be {} to {}",
                key(client),
                before.least,
                known.most
            ));
        }
        if value != version {
            let text = format!("{}: value {value} after {version} writes", key(client));
            self.world.violation(text);
        }
        known.least = known.least.max(value);
    }

    async fn run(self: Arc<Self>, client: u64, until: Instant) {
        while Instant::now() < until {
            if self.world.chance(0.6) {
                self.write(client, until).await;
            } else {
                self.read(1 + self.world.random_in(0..CLIENTS)).await;
                self.read_by_two(1 + self.world.random_in(0..CLIENTS)).await;
            }
            sleep(Duration::from_millis(self.world.random_in(1..40))).await;
        }
    }

    /// Simulates controllers: submits fenced writes after a delay, so that some arrive in a later
    /// term.
    async fn leader_work(self: Arc<Self>, until: Instant) {
        while Instant::now() < until {
            sleep(Duration::from_millis(self.world.random_in(50..400))).await;
            for id in self.world.disks.keys() {
                let Some(process) = self.world.alive(*id) else { continue };
                let metrics = process.raft.server_metrics().borrow_watched().clone();
                if metrics.state != ServerState::Leader {
                    continue;
                }
                let term = metrics.vote.leader_id.term;
                let mut command = Command::from(TxnRequest::put("work", term.to_string()));
                command.fence = term;
                let (clients, late) = (Arc::clone(&self), self.world.random_in(0..2_000));
                drop(Runtime::spawn(async move {
                    sleep(Duration::from_millis(late)).await;
                    let mut to = clients.anybody();
                    for _ in 0..3 {
                        match clients.propose(to, &command).await {
                            Err(Next::Leader(Some(leader))) => to = leader,
                            _ => return,
                        }
                    }
                }));
            }
        }
    }
}

/// Checks that no term has two leaders.
async fn observe(world: Arc<World>, until: Instant) {
    let mut leaders: BTreeMap<u64, MemberId> = BTreeMap::new();
    while Instant::now() < until {
        for id in world.disks.keys() {
            let Some(process) = world.alive(*id) else { continue };
            let metrics = process.raft.server_metrics().borrow_watched().clone();
            if metrics.state == ServerState::Leader && world.is_alive(*id, process.number) {
                let term = metrics.vote.leader_id.term;
                let first = *leaders.entry(term).or_insert(*id);
                if first != *id {
                    world.violation(format!("term {term}: both {first} and {id} lead"));
                }
            }
        }
        sleep(Duration::from_millis(10)).await;
    }
}

fn leader(world: &World) -> Option<MemberId> {
    let alive = world.alive.lock();
    let leads = |process: &super::Process| {
        let metrics = process.raft.server_metrics().borrow_watched().clone();
        (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
    };
    let leaders = alive.iter().filter_map(|(id, process)| Some((leads(process)?, *id)));
    leaders.max().map(|(_, id)| id)
}

/// Injects and heals random faults until the deadline.
async fn faults(world: Arc<World>, config: Arc<openraft::Config>, until: Instant) {
    let all: Vec<MemberId> = world.disks.keys().copied().collect();
    let any = |world: &World| all[world.random_in(0..all.len() as u64) as usize];
    while Instant::now() < until {
        sleep(Duration::from_millis(world.random_in(100..1_500))).await;
        let one = leader(&world).filter(|_| world.chance(0.5)).unwrap_or_else(|| any(&world));
        match world.random_in(0..10) {
            0 | 1 => world.crash(one).await,
            2 => {
                for id in &all {
                    world.crash(*id).await;
                }
            }
            3 | 4 => {
                for other in all.iter().filter(|other| **other != one) {
                    let way = world.random_in(0..4);
                    let mut cut = world.cut.lock();
                    if way != 0 {
                        cut.insert((one, *other));
                    }
                    if way != 1 {
                        cut.insert((*other, one));
                    }
                }
            }
            5 => {
                let other = any(&world);
                world.cut.lock().extend([(one, other), (other, one)]);
            }
            6 => *world.loss.lock() = world.random_in(0..30) as f64 / 100.0,
            7 => {
                if let Some(process) = leader(&world).and_then(|id| world.alive(id)) {
                    // The transfer may be refused if the target is not ready, which is fine here.
                    let _ = process.raft.trigger().transfer_leader(any(&world)).await;
                }
            }
            8 => {
                if let Some(process) = leader(&world).and_then(|id| world.alive(id)) {
                    // Demote at most one voter, which stays on as a learner.
                    let gone = any(&world);
                    let voters = all.iter().copied().filter(|id| *id != gone || gone == one);
                    let voters: BTreeSet<MemberId> = voters.collect();
                    let change = process.raft.change_membership(voters, true);
                    let _ = timeout(Duration::from_millis(500), change).await;
                }
            }
            _ => {
                world.cut.lock().clear();
                *world.loss.lock() = 0.0;
            }
        }
        for id in &all {
            if world.alive(*id).is_none() && world.chance(0.5) {
                sleep(Duration::from_millis(world.random_in(1..500))).await;
                world.start(*id, &config).await;
            }
        }
    }
}

/// Heals all faults, then checks that the cluster accepts writes and that all replicas converge.
async fn settle(clients: &Arc<Clients>, config: &Arc<openraft::Config>) {
    let world = &clients.world;
    world.cut.lock().clear();
    *world.loss.lock() = 0.0;
    for id in world.disks.keys() {
        if world.alive(*id).is_none() {
            world.start(*id, config).await;
        }
    }
    let until = Instant::now() + CONVERGENCE_TIMEOUT;
    for client in 1..=CLIENTS {
        clients.write(client, until).await;
    }
    if Instant::now() >= until {
        return world.violation("no write is acknowledged after everything was mended".into());
    }
    let everybody = loop {
        let replicas: Vec<_> = world.alive.lock().values().map(|l| l.replica.clone()).collect();
        let applied: Vec<_> = replicas.iter().map(|replica| replica.applied()).collect();
        if applied.windows(2).all(|pair| pair[0] == pair[1]) {
            break replicas;
        }
        if Instant::now() >= until {
            return world.violation(format!("masters do not catch up: {applied:?}"));
        }
        sleep(Duration::from_millis(50)).await;
    };
    let first = everybody[0].dump();
    if everybody.iter().any(|replica| replica.dump() != first) {
        world.violation("masters that have applied the same differ".into());
    }
    for client in 1..=CLIENTS {
        let known = clients.keys.lock().get(&client).copied().unwrap_or_default();
        clients.judge(client, known, everybody[0].get(&key(client)));
    }
}

/// The result of one simulation run.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    violations: Vec<String>,
    acknowledged: u64,
    /// Hash of all acknowledgements and their times; equal for identical runs.
    digest: u64,
}

async fn live(seed: u64, defect: Defect) -> Outcome {
    let masters = if seed.is_multiple_of(3) { 5 } else { 3 };
    let world = World::new(seed, masters, defect);
    let members: Vec<InitialMember> = (1..=masters)
        .map(|id| InitialMember {
            name: format!("m{id}"),
            peer_url: format!("http://{id}"),
            client_url: String::new(),
        })
        .collect();
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
    let options = Options {
        snapshot_every: 60,
        log_keep: 20,
        ..Options::new("simulated", "simulated", "m1", address, members)
    };
    // Use openraft's own heartbeats and log purging, since the master's tasks for them do not run
    // here.
    let config = Arc::new(openraft::Config {
        heartbeat_interval: u64::try_from(options.heartbeat.as_millis()).expect("milliseconds"),
        enable_heartbeat: true,
        quorum_loss_probe_interval: Some(2 * options.election_range().1),
        max_in_snapshot_log_to_keep: options.log_keep,
        purge_batch_size: options.log_keep / 2,
        ..options.raft_config().expect("a configuration")
    });
    for id in world.disks.keys() {
        world.start(*id, &config).await;
    }
    let nodes: BTreeMap<MemberId, MemberNode> =
        world.disks.keys().map(|id| (*id, MemberNode::default())).collect();
    let first = world.alive(1).expect("it runs");
    first.raft.initialize(nodes).await.expect("a new cluster");
    let clients = Arc::new(Clients {
        world: Arc::clone(&world),
        keys: Mutex::default(),
        acknowledged: Mutex::default(),
        count: Mutex::default(),
    });
    let until = Instant::now() + RUN_DURATION;
    let mut tasks = Vec::new();
    for client in 1..=CLIENTS {
        tasks.push(Runtime::spawn(Arc::clone(&clients).run(client, until)));
    }
    tasks.push(Runtime::spawn(Arc::clone(&clients).leader_work(until)));
    tasks.push(Runtime::spawn(observe(Arc::clone(&world), until + CONVERGENCE_TIMEOUT)));
    faults(Arc::clone(&world), Arc::clone(&config), until).await;
    for task in tasks.drain(..tasks.len() - 1) {
        task.await.expect("no task panics");
    }
    settle(&clients, &config).await;
    let violations = world.violations.lock().clone();
    let digest = clients.acknowledged.lock().finish();
    let acknowledged = *clients.count.lock();
    Outcome { violations, acknowledged, digest }
}

fn run(seed: u64, defect: Defect) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(Runtime::scope(seed, live(seed, defect)))
}

fn seeds() -> std::ops::Range<u64> {
    let text = std::env::var("QUORATE_SIMULATION_SEEDS").unwrap_or_default();
    let ends = text.split_once("..").and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
    ends.map_or(0..12, |(first, end)| first..end)
}

#[test]
fn invariants_hold_for_all_seeds() {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let next = Mutex::new(seeds());
    let broken = Mutex::new(Vec::new());
    let acknowledged = Mutex::new(0);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let Some(seed) = next.lock().next() else { return };
                    let outcome = run(seed, Defect::None);
                    *acknowledged.lock() += outcome.acknowledged;
                    if !outcome.violations.is_empty() {
                        broken.lock().push((seed, outcome.violations));
                    }
                }
            });
        }
    });
    let broken = broken.into_inner();
    assert!(broken.is_empty(), "{} seeds: {broken:#?}", broken.len());
    eprintln!("{} lives, {} writes acknowledged", seeds().count(), acknowledged.into_inner());
}

#[test]
fn same_seed_reproduces_run() {
    for seed in [1, 3] {
        let (one, other) = (run(seed, Defect::None), run(seed, Defect::None));
        assert_eq!(one, other);
        assert!(one.acknowledged > 100, "{one:?}");
    }
    assert_ne!(run(1, Defect::None).digest, run(2, Defect::None).digest);
}

/// Asserts that at least one of the first `among` seeds detects the defect.
fn is_caught(defect: Defect, among: u64) {
    let caught = (0..among).find(|seed| !run(*seed, defect).violations.is_empty());
    assert!(caught.is_some(), "{defect:?} is not noticed by {among} seeds");
}

#[test]
fn detects_early_acknowledgement() {
    is_caught(Defect::EarlyAcknowledgement, 30);
}

#[test]
fn detects_unsynced_votes() {
    is_caught(Defect::ForgottenVote, 60);
}

#[test]
fn detects_unconfirmed_leader_reads() {
    is_caught(Defect::LocalReads, 30);
}

#[test]
fn detects_false_term_confirmation() {
    is_caught(Defect::FalseConfirmation, 30);
}
