use std::collections::HashMap;
use std::net::TcpListener;

use parking_lot::Mutex;

use super::*;
use crate::options::PeerListen;
use crate::tests::cluster_test::{Cluster, holds};

/// Listening sockets by member name.
type Ports = Arc<Mutex<HashMap<String, TcpListener>>>;

/// Starts a cluster whose peer ports are held open by the test, so they never refuse connections.
async fn with_held_ports(election_timeout: Duration) -> (Cluster, Ports) {
    let ports = Ports::default();
    let held = Arc::clone(&ports);
    let cluster = Cluster::start(move |options| {
        options.election_timeout = election_timeout;
        let PeerListen::Address(address) = options.peer_listen else { return };
        let mut held = held.lock();
        let bind = || TcpListener::bind(address).unwrap();
        let socket = held.entry(options.name.clone()).or_insert_with(bind);
        options.peer_listen = socket.try_clone().unwrap().into();
    });
    (cluster.await, ports)
}

/// Waits until both followers have received `count` more beacons from the leader.
async fn more_beacons(cluster: &Cluster, leader: usize, count: u64) {
    let id = cluster.store(leader).id;
    for follower in (0..3).filter(|i| *i != leader) {
        let peers = Arc::clone(&cluster.store(follower).peers);
        let received = || peers.peers.lock().get(&id).map_or(0, |peer| peer.beacons.load(Relaxed));
        let wanted = received() + count;
        holds("beacons", || received() >= wanted).await;
    }
}

/// The leader's kernel still completes TCP handshakes, but the process sends nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_leader_is_replaced_early() {
    let (mut cluster, _ports) = with_held_ports(Duration::from_secs(3)).await;
    let (leader, _) = cluster.leader().await;
    cluster.put(leader, "k", "v").await.unwrap();
    more_beacons(&cluster, leader, 1).await;
    (0..3).for_each(|i| cluster.store(i).raft.runtime_config().elect(false));
    cluster.kill(leader);
    let (new, _) = cluster.leader().await;
    assert_eq!(cluster.get(new, "k").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_leader_is_not_replaced_early() {
    let cluster = Cluster::start(|_| {}).await;
    let (leader, term) = cluster.leader().await;
    more_beacons(&cluster, leader, 1).await;
    let runtime = cluster.runtime(leader);
    let block = |_| {
        let (release, blocked) = std::sync::mpsc::channel::<()>();
        runtime.spawn(async move { blocked.recv() });
        release
    };
    // Spawn more blocking tasks than there are workers, so that every worker is blocked.
    let blockers: Vec<_> = (0..8).map(block).collect();
    more_beacons(&cluster, leader, 3).await;
    let followers: Vec<_> = (0..3).filter(|i| *i != leader).map(|i| cluster.store(i)).collect();
    holds("an election", || followers.iter().any(|it| it.raft.is_leader())).await;
    assert!(!followers.iter().any(|store| store.peers.ignores_lease(term + 1)));
    drop((blockers, followers));
    cluster.stop().await;
}

/// The followers recognise the restart by the changed process ID.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_leader_triggers_early_election() {
    let (mut cluster, _ports) = with_held_ports(Duration::from_secs(20)).await;
    let (leader, term) = cluster.leader().await;
    cluster.put(leader, "k", "v").await.unwrap();
    more_beacons(&cluster, leader, 2).await;
    cluster.kill(leader);
    cluster.restart(leader).await;
    let (_, new) = cluster.leader_after(term).await;
    assert!(
        cluster.alive().into_iter().any(|i| cluster.store(i).peers.ignores_lease(new)),
        "nobody has noticed, only the election timeout has"
    );
    assert_eq!(cluster.get(leader, "k").await.as_deref(), Some("v"));
    cluster.stop().await;
}

/// Both followers have voted for themselves, so neither wins that term.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn split_vote_is_retried_early() {
    let mut cluster =
        Cluster::start(|options| options.election_timeout = Duration::from_secs(300)).await;
    let (leader, term) = cluster.leader().await;
    cluster.put(leader, "k", "v").await.unwrap();
    for follower in cluster.others(leader) {
        cluster.store(follower).raft.trigger().elect(false).await.unwrap();
    }
    cluster.kill(leader);
    let (new, _) = cluster.leader_after(term).await;
    assert_eq!(cluster.get(new, "k").await.as_deref(), Some("v"));
    cluster.stop().await;
}

fn state(vote: Vote, suspected_term: u64, silence_ms: u64) -> pb::StateReply {
    let vote = Some(codec::vote_to(&vote));
    pb::StateReply { vote, suspected_term, silence_ms, ..Default::default() }
}

/// Whether `own` may depose member 1, the leader of term 7. Members beyond `voters` are learners.
fn deposes(voters: u64, own: MemberId, others: &[(MemberId, pb::StateReply)]) -> bool {
    let members = Membership::new_with_defaults(vec![(1..=voters).collect()], 1..=5);
    quorum_suspects(&members, own, Vote::new_committed(7, 1), others)
}

#[test]
fn early_election_requires_quorum_of_suspicions() {
    let follower = |id, suspected| (id, state(Vote::new_committed(7, 1), suspected, 300));
    assert!(deposes(3, 2, &[follower(3, 7)]));
    assert!(!deposes(3, 2, &[]), "it is cut off itself");
    assert!(!deposes(3, 2, &[follower(3, 6)]), "that was an earlier leader");
    assert!(!deposes(3, 4, &[follower(3, 7)]), "a learner does not count");
    assert!(!deposes(5, 2, &[follower(3, 7), follower(4, 0)]));
    assert!(deposes(5, 2, &[follower(3, 7), follower(4, 7)]));
}

#[test]
fn firewalled_follower_cannot_depose_leader() {
    let vote = Vote::new_committed(7, 1);
    let with = |other| deposes(3, 2, &[(3, other)]);
    assert!(!with(state(vote, 0, 50)), "the other follower reaches the leader");
    assert!(!with(state(vote, 0, 900)), "the leader is busy, or the other follower stalled");
    assert!(!with(state(Vote::new_committed(8, 3), 0, 500)), "there is a new leader");
    assert!(with(state(Vote::new(8, 3), 0, 0)), "the other follower stands already");
}
