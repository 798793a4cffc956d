use quorate_store::Store as _;

use super::*;
use crate::tests::cluster_test::{Cluster, until};

#[test]
fn only_a_working_leader_counts() {
    let state = |member, committed, silence_ms| pb::StateReply {
        vote: Some(pb::Vote { term: 7, member, committed }),
        silence_ms,
        ..Default::default()
    };
    let shows = |states: &[(MemberId, pb::StateReply)]| shows_leader(1, states, CONTACT_TIMEOUT);
    assert!(shows(&[(2, state(3, true, 50))]), "one link is cut");
    assert!(shows(&[(3, pb::StateReply { leads: true, ..state(3, true, 900) })]));
    assert!(!shows(&[]), "nothing is known");
    assert!(!shows(&[(2, state(3, true, 900))]), "the leader is gone for all");
    assert!(!shows(&[(2, state(3, false, 50))]), "an election is under way");
    assert!(!shows(&[(2, state(1, true, 50))]), "this member leads");
    assert!(!shows(&[(2, state(3, true, 50)), (3, state(3, true, 50))]), "it is not ready");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fail_fast_refuses_writes_only_without_a_leader() {
    let (mut cluster, _, follower) = Cluster::elected(|_| {}).await;
    cluster.store(follower).set_fail_fast(true);
    until("a write passes", async || cluster.store(follower).lease_grant(0, 60).await.ok()).await;
    for other in (0..3).filter(|i| *i != follower) {
        cluster.close(other).await;
    }
    let refused = cluster.store(follower).lease_grant(0, 60).await;
    let Err(StoreError::Unavailable { reason, .. }) = &refused else { panic!("{refused:?}") };
    assert!(reason.contains("use another master"), "{reason}");
    cluster.stop().await;
}
