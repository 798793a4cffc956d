//! Tests that one faulty master does no more harm than a dead one, and that a cluster is
//! bootstrapped only once.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use quorate_store::{Alarm, AlarmKind, NEWEST_VERSION, Store, StoreError};

use crate::disk::identity::Identity;
use crate::raft::types::{Entry, Payload, log_id};
use crate::recovery::restore::with_log;
use crate::tests::cluster_test::{Cluster, TIMEOUT, holds, until};
use crate::{RaftStore, RaftStoreError};

/// Stops a member gracefully, so that its directory can be changed.
async fn stop(cluster: &mut Cluster, i: usize) {
    cluster.shut_down(i).await;
    let log = cluster.data_dir(i);
    until("its log is closed", async || with_log(&log, async |_| Ok(())).await.ok()).await;
}

pub(crate) fn copy(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.unwrap().success());
}

pub(super) async fn write(cluster: &Cluster, i: usize, key: &str) {
    until("a write", async || cluster.put(i, key, "v").await.ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_records_version_and_incarnation_in_private_directories() {
    let cluster = Cluster::start(|_| {}).await;
    let leader = cluster.store(cluster.leader().await.0);
    assert_eq!(leader.status().cluster_version, NEWEST_VERSION);
    let incarnation = leader.incarnation().expect("known before the leader is ready");
    for i in 0..3 {
        until("it is recorded", async || {
            let identity = Identity::read(&cluster.data_dir(i)).unwrap()?;
            let found = (identity.version, identity.incarnation, identity.peers.len());
            (found == (NEWEST_VERSION, Some(incarnation), 2)).then_some(())
        })
        .await;
    }
    for kept in ["log", "state", "snapshots"] {
        let mode = cluster.data_dir(0).join(kept).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{kept} has the mode {mode:o}");
    }
    drop(leader);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_wiped_disks_do_not_rebootstrap() {
    let mut cluster = Cluster::start(|_| {}).await;
    cluster.registered().await;
    for i in [2, 1, 0] {
        stop(&mut cluster, i).await;
    }
    for i in [0, 1] {
        std::fs::remove_dir_all(cluster.data_dir(i)).unwrap();
        cluster.restart(i).await;
    }
    // The empty members must keep waiting while the third is down.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!((0..2).all(|i| !*cluster.store(i).admitted.borrow()));
    cluster.restart(2).await;
    for i in [0, 1] {
        cluster.fails(i, "its data was lost").await;
    }
    (0..3).for_each(|i| cluster.kill(i));
}

#[tokio::test]
async fn bootstrapped_sole_master_refuses_empty_directory() {
    let cluster = Cluster::empty("http", |options| {
        options.initial_members.truncate(1);
        options.may_found = false;
    });
    let error = RaftStore::start(cluster.options(0), Default::default()).await.unwrap_err();
    assert!(matches!(error, RaftStoreError::AlreadyBootstrapped { .. }), "{error}");
    assert!(!cluster.data_dir(0).exists(), "it wrote where the disk should be");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_catches_up_after_disk_rollback() {
    let (mut cluster, _, follower) = Cluster::elected(|_| {}).await;
    let (dir, backup) = (cluster.data_dir(follower), cluster.dir.path().join("backup"));
    write(&cluster, follower, "before").await;
    stop(&mut cluster, follower).await;
    copy(&dir, &backup);
    cluster.restart(follower).await;
    for n in 0..20 {
        write(&cluster, follower, &format!("k{n}")).await;
    }
    stop(&mut cluster, follower).await;
    std::fs::remove_dir_all(&dir).unwrap();
    std::fs::rename(&backup, &dir).unwrap();
    cluster.restart(follower).await;
    assert_eq!(cluster.get(follower, "k19").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_to_dead_voter_is_refused_or_aborted() {
    let mut cluster = Cluster::start(|_| {}).await;
    let (leader, term) = cluster.leader().await;
    let dead = cluster.other_than(leader);
    let id = cluster.store(dead).id();
    cluster.kill(dead);
    let refused = cluster.store(leader).transfer_leadership(Some(id)).await.unwrap_err();
    assert!(refused.to_string().contains("is unreachable"), "{refused}");
    cluster.put(leader, "k", "v").await.unwrap();
    assert_eq!(cluster.leader().await, (leader, term));

    // Simulate the target dying just after the health check, with the third master not campaigning.
    cluster.store(cluster.other_than(leader)).raft.runtime_config().elect(false);
    cluster.store(leader).members.transfer_to(id).await.unwrap_err();
    write(&cluster, leader, "after").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_member_with_longest_log_replicates_it() {
    let (mut cluster, leader, lagging) =
        Cluster::elected(|options| options.election_timeout = Duration::from_secs(1)).await;
    let corrupt = cluster.others(leader)[1];
    write(&cluster, lagging, "before").await;
    let alarm = Alarm { member: cluster.store(corrupt).id(), kind: AlarmKind::Corrupt.into() };
    cluster.store(leader).set_alarm(alarm, true).await.unwrap();
    holds("it knows", || cluster.store(corrupt).state.corrupt.load(Relaxed)).await;
    cluster.kill(lagging);
    write(&cluster, leader, "only-copy").await;
    cluster.kill(leader);
    cluster.restart(lagging).await;
    assert_eq!(cluster.leader().await.0, lagging);
    assert_eq!(cluster.get(lagging, "only-copy").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuild_uses_recorded_peers_and_drops_stale_tail() {
    let mut cluster = Cluster::start(|_| {}).await;
    let (first, term) = cluster.leader().await;
    write(&cluster, first, "before").await;
    cluster.kill(first);
    // Append unreplicated entries of the deposed leader, more than the others will write.
    let dir = cluster.data_dir(first);
    let append = async |log: &mut crate::log::LogStore| {
        let next = log.next_index();
        let blank = |index| Entry { log_id: log_id(term, index), payload: Payload::Blank };
        log.blocking_append((next..next + 100).map(blank)).await.map_err(std::io::Error::other)
    };
    until("the log is free", async || with_log(&dir, append).await.ok()).await;
    let (second, _) = cluster.leader().await;
    write(&cluster, second, "after").await;

    let mut options = cluster.options(first);
    options.initial_members.retain(|member| member.name == options.name);
    until("rebuilt", async || crate::rebuild(&options).await.ok()).await;
    let mut storage =
        crate::store::storage::open_storage(&dir, crate::fatal::Fatal::new()).await.unwrap();
    let last = storage.log.get_log_state().await.unwrap().last_log_id;
    assert_eq!(last, storage.state.position().0);
    assert_eq!(storage.log.next_index(), storage.state.next_index());
    drop(storage);
    cluster.restart(first).await;
    write(&cluster, first, "again").await;
    cluster.equal_hashes().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_transfer_defers_log_purge() {
    let (cluster, leader, _) =
        Cluster::elected(|options| (options.snapshot_every, options.log_keep) = (20, 4)).await;
    cluster.store(leader).peers.transfers.fetch_add(1, Relaxed);
    for n in 0..60 {
        write(&cluster, leader, &format!("k{n}")).await;
    }
    let purged = |i| cluster.store(i).raft_metrics().purged;
    until("a follower purges", async || purged(cluster.other_than(leader))).await;
    // Wait long enough for the leader's purge check to run too.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    assert_eq!(purged(leader), None);
    cluster.store(leader).peers.transfers.fetch_sub(1, Relaxed);
    until("the leader purges", async || purged(leader)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_member_stays_offline_unless_needed() {
    // No disk has this much free.
    let mut cluster =
        Cluster::start(|it| it.disk_reserve = if it.name == "m3" { 1 << 60 } else { 0 }).await;
    tokio::time::timeout(TIMEOUT, cluster.store(2).should_restart()).await.unwrap();
    stop(&mut cluster, 2).await;
    write(&cluster, 0, "k").await;
    let options = cluster.options(2);
    let mut waiting = std::pin::pin!(crate::wait_for_disk_space(&options));
    tokio::time::timeout(Duration::from_millis(300), &mut waiting).await.unwrap_err();
    cluster.kill(1);
    tokio::time::timeout(TIMEOUT, waiting).await.unwrap().unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_full_member_does_not_block_writes() {
    let mut cluster = Cluster::start(|options| {
        if options.name == "m3" {
            options.size_budget = 1;
        }
    })
    .await;
    holds("it is over its quota", || cluster.store(2).space.own_pressure() > 0).await;
    write(&cluster, 2, "k").await;

    let alarm = Alarm { member: cluster.store(2).id(), kind: AlarmKind::NoSpace.into() };
    cluster.kill(2);
    until("writes are refused", async || {
        cluster.store(0).set_alarm(alarm, true).await.ok()?;
        matches!(cluster.put(0, "k", "w").await, Err(StoreError::NoSpace(_))).then_some(())
    })
    .await;
    write(&cluster, 0, "k").await;
    cluster.stop().await;
}
