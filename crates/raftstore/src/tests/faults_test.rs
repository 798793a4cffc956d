//! Fault tests that need access to a member's internals.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use quorate_store::{
    Backend as _, Batch, Consistency, Keyspace, RangeRequest, Store, StoreError, View as _,
};
use rocksdb::Cache;

use crate::recovery::repair::alarm::corrupt_alarm;
use crate::state::RocksBackend;
use crate::tests::cluster_test::{Cluster, holds, until};

/// Corrupts a value directly in a stopped member's database.
async fn tamper(cluster: &Cluster, i: usize, key: &str) {
    let path = cluster.data_dir(i).join("state");
    let cache = Cache::new_lru_cache(1 << 20);
    let backend = until("a free database", async || RocksBackend::open(&path, &cache).ok()).await;
    let record = backend.view().get(Keyspace::Latest, key.as_bytes()).unwrap().unwrap();
    let mut changed = record.to_vec();
    *changed.last_mut().unwrap() ^= 1;
    let op = (Keyspace::Latest, Bytes::copy_from_slice(key.as_bytes()), Some(changed.into()));
    backend.commit(Batch { ops: vec![op] }).unwrap();
    backend.flush().unwrap();
}

async fn is_corrupt(cluster: &Cluster, i: usize) {
    let store = cluster.store(i);
    holds("the alarm is raised", || store.status().alarms.contains(&corrupt_alarm(store.id())))
        .await;
    until("it serves nobody", async || {
        let read = store.range(RangeRequest::key("k"), Consistency::Serializable).await;
        matches!(read, Err(StoreError::Corrupt(_))).then_some(())
    })
    .await;
    let image = store.snapshot().await.map(drop);
    assert!(matches!(image, Err(StoreError::Corrupt(_))), "{image:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_value_is_found_at_startup_and_repaired() {
    let (mut cluster, leader, victim) = Cluster::elected(|_| {}).await;
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.equal_hashes().await;
    cluster.kill(victim);
    tamper(&cluster, victim, "k").await;
    cluster.restart(victim).await;
    is_corrupt(&cluster, victim).await;
    // The other members keep serving.
    let (leader, _) = cluster.leader().await;
    assert_ne!(leader, victim);
    cluster.put(leader, "k2", "v").await.unwrap();
    cluster.repaired(victim, 1).await;
    assert_eq!(cluster.get(victim, "k").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diverged_member_is_found_and_repaired() {
    let (mut cluster, leader, victim) =
        Cluster::elected(|options| options.check_every = Duration::from_millis(200)).await;
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.equal_hashes().await;
    // A write that only the victim applies puts it at a revision that the leader never had.
    let command = Some(quorate_store::TxnRequest::put("k", "w").into());
    let entry = quorate_store::Entry { term: 0, index: 0, command };
    cluster.store(victim).state.machine.apply(&[entry], Vec::new()).unwrap();
    cluster.put(leader, "k2", "v").await.unwrap();
    is_corrupt(&cluster, victim).await;
    cluster.repaired(victim, 1).await;
    assert_eq!(cluster.get(victim, "k").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_skips_corrupt_member() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    // Corrupt the default target: of two equally up-to-date members, the higher ID is chosen.
    let corrupt =
        cluster.others(leader).into_iter().max_by_key(|i| cluster.store(*i).id()).unwrap();
    let id = cluster.store(corrupt).id();
    cluster.store(leader).set_alarm(corrupt_alarm(id), true).await.unwrap();
    holds("it knows", || cluster.store(corrupt).state.corrupt.load(Relaxed)).await;
    let to_it = cluster.store(leader).transfer_leadership(Some(id)).await;
    assert!(matches!(to_it, Err(StoreError::Membership(_))), "{to_it:?}");
    until("it is handed over", async || cluster.store(leader).transfer_if_leader().await.ok())
        .await;
    let other = async || Some(cluster.leader().await.0).filter(|new| *new != leader);
    assert_ne!(until("another leader", other).await, corrupt);
    cluster.stop().await;
}
