use quorate_store::{KeyRange, Store as _, StoreError, WatchRequest};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::RaftStore;
use crate::tests::cluster_test::{Cluster, holds, until};

/// Runs a recovery, retrying until the killed members' threads have released their ports and locks.
async fn attempt(cluster: &Cluster, i: usize, dry_run: bool) -> Result<Survivor, RaftStoreError> {
    until("the killed have let go", async || {
        for dead in (0..3).filter(|i| !cluster.alive().contains(i)) {
            cluster.wait_closed(dead).await;
            let peer_url = cluster.members[dead].peer_url.clone();
            if listens(&MemberInfo { peer_url, ..MemberInfo::default() }).await {
                return None;
            }
        }
        match recover(&cluster.data_dir(i), dry_run).await {
            Err(RaftStoreError::Locked { .. } | RaftStoreError::Database { .. }) => None,
            outcome => Some(outcome),
        }
    })
    .await
}

/// Kills all members. The returned follower has the last write in its log but not marked as
/// committed, since the commit index is saved only with the next write.
async fn lose_all() -> (Cluster, usize) {
    let (mut cluster, leader, _) =
        Cluster::elected(|options| options.join = options.name == "m4").await;
    cluster.kill(cluster.other_than(leader));
    let survivor = cluster.other_than(leader);
    cluster.put(leader, "last", "acknowledged").await.unwrap();
    cluster.kill(survivor);
    cluster.kill(leader);
    (cluster, survivor)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovered_survivor_keeps_log_and_accepts_members() {
    let (mut cluster, survivor) = lose_all().await;
    assert_eq!(attempt(&cluster, survivor, false).await.unwrap().lost.len(), 2);
    cluster.restart(survivor).await;
    assert_eq!(cluster.get(survivor, "last").await.as_deref(), Some("acknowledged"));
    let new = cluster.one_more("http");
    cluster.store(survivor).member_add(new).await.unwrap();
    cluster.restart(3).await;
    cluster.promote(3).await;
    holds("two voters", || cluster.store(3).raft.voter_ids().count() == 2).await;
    cluster.put(3, "next", "v").await.unwrap();
    assert_eq!(cluster.get(3, "last").await.as_deref(), Some("acknowledged"));
    cluster.equal_hashes().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_skips_past_lost_terms_and_revisions() {
    let (mut cluster, survivor, _) = Cluster::elected(|_| {}).await;
    cluster.put(survivor, "k", "kept").await.unwrap();
    cluster.shut_down(survivor).await;
    let (leader, term) = cluster.leader().await;
    let heard = cluster.put(leader, "k", "lost").await.unwrap();
    cluster.alive().into_iter().for_each(|i| cluster.kill(i));
    attempt(&cluster, survivor, false).await.unwrap();
    cluster.restart(survivor).await;
    assert!(cluster.leader().await.1 > term);
    assert_eq!(cluster.get(survivor, "k").await.as_deref(), Some("kept"));
    assert!(cluster.put(survivor, "k", "new").await.unwrap() > heard);
    let range = KeyRange::single("k");
    let resumed = WatchRequest { range, start_revision: heard + 1, ..WatchRequest::default() };
    assert!(matches!(cluster.store(survivor).watch(resumed), Err(StoreError::Compacted(_))));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_old_majority_is_fenced_off() {
    let (mut cluster, survivor) = lose_all().await;
    attempt(&cluster, survivor, false).await.unwrap();
    // Worst case: the lost members elect a leader before they can learn of the recovery.
    let lost: Vec<_> = (0..3).filter(|i| *i != survivor).collect();
    cluster.restart_all(lost.clone()).await;
    cluster.put(cluster.leader().await.0, "last", "of the lost").await.unwrap();
    cluster.restart(survivor).await;
    for i in lost {
        cluster.fails(i, "was removed").await;
        // Had their Raft messages been accepted, the response would have revealed the new term.
        assert!(cluster.store(i).raft_metrics().current_term < SKIPPED_TERMS);
        cluster.kill(i);
    }
    assert_eq!(cluster.get(survivor, "last").await.as_deref(), Some("acknowledged"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_or_dry_run_recovery_changes_nothing() {
    let (mut cluster, survivor) = lose_all().await;
    attempt(&cluster, survivor, true).await.unwrap();
    let other = (survivor + 1) % 3;
    cluster.restart(other).await;
    let refused = attempt(&cluster, survivor, false).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("m{} is still listening", other + 1)), "{refused}");
    cluster.restart(survivor).await;
    assert_eq!(cluster.get(other, "last").await.as_deref(), Some("acknowledged"));
    assert_eq!(cluster.store(survivor).status().members.len(), 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_recovery_blocks_start_until_rerun() {
    let (mut cluster, survivor) = lose_all().await;
    for place in ["recover-after-apply", "recover-after-state", "recover-after-identity"] {
        failpoint::arm(Some(place));
        let failed = attempt(&cluster, survivor, false).await.unwrap_err().to_string();
        assert!(failed.contains(place), "{failed}");
        let refused = until("the lock is free", async || {
            match RaftStore::start(cluster.options(survivor), CancellationToken::new()).await {
                Err(RaftStoreError::Locked { .. }) => None,
                started => Some(started.unwrap_err()),
            }
        });
        assert!(matches!(refused.await, RaftStoreError::Recovering { .. }), "{place}");
    }
    failpoint::arm(None);
    attempt(&cluster, survivor, false).await.unwrap();
    cluster.restart(survivor).await;
    assert_eq!(cluster.get(survivor, "last").await.as_deref(), Some("acknowledged"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refuses_gap_between_state_and_log() {
    let (cluster, survivor) = lose_all().await;
    let found = attempt(&cluster, survivor, false).await.unwrap();
    let mut storage = open_storage(&cluster.data_dir(survivor), Fatal::new()).await.unwrap();
    storage.log.purge(log_id(2 * SKIPPED_TERMS, found.index + 2)).await.unwrap();
    drop(storage);
    let refused = attempt(&cluster, survivor, false).await.unwrap_err().to_string();
    assert!(refused.contains("is corrupt"), "{refused}");
}
