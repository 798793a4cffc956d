#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::HashMap;
use std::net::{TcpListener, TcpStream};

use parking_lot::Mutex;
use socket2::SockRef;

use super::*;
use crate::options::PeerListen;
use crate::tests::cluster_test::{Cluster, until};

/// By the member's name.
type Ports = Arc<Mutex<HashMap<String, TcpListener>>>;

/// Each member's port is held open by the test, so it never refuses.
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_machine_is_gone_is_replaced_without_the_election_timeout() {
    let (mut cluster, ports) = with_held_ports(Duration::from_secs(3)).await;
    let (leader, _) = cluster.leader().await;
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.equal_hashes().await;
    (0..3).for_each(|i| cluster.store(i).raft.runtime_config().elect(false));
    cluster.kill(leader);
    // The kernel drops SYNs while the accept queue is full. A socket filter would need root.
    let port = ports.lock()[&cluster.members[leader].name].try_clone().unwrap();
    SockRef::from(&port).listen(0).unwrap();
    let address = port.local_addr().unwrap();
    let fill =
        move || while TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok() {};
    tokio::task::spawn_blocking(fill).await.unwrap();
    let (new, _) = cluster.leader().await;
    assert_eq!(cluster.get(new, "k").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_leader_whose_machine_answers_is_left_to_the_election_timeout() {
    let (mut cluster, _ports) = with_held_ports(Duration::from_secs(3)).await;
    let (leader, term) = cluster.leader().await;
    cluster.kill(leader);
    cluster.leader().await;
    assert!(!cluster.alive().into_iter().any(|i| cluster.store(i).peers.ignores_lease(term + 1)));
    cluster.stop().await;
}

#[test]
fn only_a_quorum_that_misses_the_same_leader_gives_it_up() {
    let vote = Vote::new_committed(7, 1);
    let misses = |voters: u64, own, others: &[(MemberId, Vote, u64)]| {
        let members = Membership::new_with_defaults(vec![(1..=voters).collect()], 1..=5);
        let said = others.iter().map(|&(id, vote, silence_ms)| {
            let vote = Some(codec::vote_to(&vote));
            (id, pb::StateReply { vote, silence_ms, ..Default::default() })
        });
        quorum_misses(&members, own, vote, Duration::from_millis(300), &said.collect::<Vec<_>>())
    };
    assert!(misses(3, 2, &[(3, vote, 300)]));
    assert!(!misses(3, 2, &[]), "it is cut off itself");
    assert!(!misses(3, 2, &[(3, vote, 299)]), "the other one hears the leader");
    assert!(!misses(3, 2, &[(3, Vote::new(8, 3), 300)]), "an election is under way");
    assert!(!misses(3, 4, &[(3, vote, 300)]), "a learner does not count");
    assert!(!misses(5, 2, &[(3, vote, 300), (4, vote, 0)]));
    assert!(misses(5, 2, &[(3, vote, 300), (4, vote, 300)]));
}

/// What tells a new process from the old one is its number.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_back_at_once_is_replaced_at_once() {
    let (mut cluster, _ports) = with_held_ports(Duration::from_secs(20)).await;
    let (leader, term) = cluster.leader().await;
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.kill(leader);
    cluster.restart(leader).await;
    let new = until("an election by the restarted leader's number", async || {
        let (_, new) = cluster.leader().await;
        (new > term).then_some(new)
    })
    .await;
    assert!(
        cluster.alive().into_iter().any(|i| cluster.store(i).peers.ignores_lease(new)),
        "nobody has noticed, only the election timeout has"
    );
    assert_eq!(cluster.get(leader, "k").await.as_deref(), Some("v"));
    cluster.stop().await;
}

/// Both followers have voted for themselves, so neither wins that term.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_that_nobody_wins_is_repeated_before_the_election_timeout() {
    let mut cluster =
        Cluster::start(|options| options.election_timeout = Duration::from_secs(300)).await;
    let (leader, term) = cluster.leader().await;
    cluster.put(leader, "k", "v").await.unwrap();
    let followers: Vec<_> = cluster.alive().into_iter().filter(|i| *i != leader).collect();
    for follower in &followers {
        cluster.store(*follower).raft.trigger().elect(false).await.unwrap();
    }
    cluster.kill(leader);
    let (new, _) = until("a leader after the election that failed", async || {
        let (new, after) = cluster.leader().await;
        (after > term).then_some((new, after))
    })
    .await;
    assert_eq!(cluster.get(new, "k").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[test]
fn one_follower_that_is_refused_by_the_leaders_port_is_no_quorum() {
    let vote = Vote::new_committed(7, 1);
    let suspects = |theirs: Vote, suspected_term, silence_ms| {
        let members = Membership::new_with_defaults(vec![(1..=3).collect()], 1..=3);
        let theirs = Some(codec::vote_to(&theirs));
        let state =
            pb::StateReply { vote: theirs, suspected_term, silence_ms, ..Default::default() };
        quorum_suspects(&members, 2, vote, Duration::from_millis(300), &[(3, state)])
    };
    assert!(!suspects(vote, 0, 50), "the other follower reaches the leader");
    assert!(!suspects(vote, 6, 50), "that was an earlier leader");
    assert!(!suspects(Vote::new_committed(8, 3), 0, 500), "there is a new leader");
    assert!(suspects(vote, 7, 0));
    assert!(suspects(vote, 0, 300));
    assert!(suspects(Vote::new(8, 3), 0, 0), "the other follower stands already");
}
