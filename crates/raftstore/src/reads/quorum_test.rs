use std::time::Duration;

use quorate_store::{Store as _, StoreError};

use super::*;
use crate::tests::cluster_test::Cluster;

#[test]
fn pair_is_quorum_of_at_most_three() {
    let of = |sets: &[&[MemberId]], pair: [MemberId; 2]| {
        let sets = sets.iter().map(|set| set.iter().copied().collect()).collect();
        is_quorum(&Membership::new_with_defaults(sets, 1..=5), &pair)
    };
    assert!(of(&[&[1, 2, 3]], [1, 3]));
    assert!(!of(&[&[1, 2, 3]], [1, 1]), "one member twice");
    assert!(!of(&[&[1, 2, 3]], [1, 4]), "a learner");
    assert!(!of(&[&[1, 2, 3, 4]], [1, 2]));
    assert!(of(&[&[1, 2, 3], &[1, 2, 4]], [1, 2]));
    assert!(!of(&[&[1, 2, 3], &[1, 2, 4]], [1, 3]), "of the old voters only");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confirmation_requires_voter_in_leader_term() {
    let cluster = Cluster::start(|_| {}).await;
    let (leader, term) = cluster.leader().await;
    let follower = cluster.other_than(leader);
    cluster.put(follower, "k", "v").await.unwrap();
    let (leader, follower) = (cluster.store(leader), cluster.store(follower));
    let written = follower.state.next_index() - 1;
    let said = confirmation(&follower.raft).await.unwrap();
    assert!(confirmed_index(&leader.raft, said).await.unwrap() >= written);
    let own = confirmation(&leader.raft).await.unwrap();
    let (later, stranger) =
        (Confirmation { term: term + 1, ..said }, Confirmation { member: 9, term });
    for other in [later, stranger, own] {
        assert_eq!(confirmed_index(&leader.raft, other).await, None, "{other:?}");
    }
    assert_eq!(confirmed_index(&follower.raft, own).await, None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_read_needs_one_live_follower() {
    let (mut cluster, leader, _) =
        Cluster::elected(|o| o.request_timeout = Duration::from_secs(5)).await;
    cluster.put(leader, "k", "v").await.unwrap();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for follower in followers {
        cluster.kill(follower);
        assert_eq!(cluster.get(leader, "k").await.as_deref(), Some("v"));
        cluster.restart(follower).await;
    }
    for follower in followers {
        cluster.shut_down(follower).await;
    }
    let alone = cluster.store(leader).read_revision().await;
    assert!(matches!(alone, Err(StoreError::Unavailable { .. })), "{alone:?}");
    cluster.kill(leader);
}
