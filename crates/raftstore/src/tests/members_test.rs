//! Cluster tests of leases, membership changes and snapshots.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use quorate_store::{
    Alarm, AlarmKind, KeyRange, LeaseId, MemberId, NewMember, Op, PutRequest, Store, StoreError,
    TxnRequest,
};

use crate::membership::bootstrap::BOOTSTRAP_WAIT;
use crate::tests::cluster_test::{Cluster, TIMEOUT, holds, until};
use crate::{AutoCompaction, RaftStoreError};

async fn put_leased(cluster: &Cluster, i: usize, key: &'static str, lease: LeaseId) {
    let put = PutRequest { key: key.into(), lease, ..PutRequest::default() };
    cluster.store(i).txn(TxnRequest::unconditional([Op::Put(put)])).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_expire_and_reset_on_failover() {
    let (mut cluster, leader, asked) = Cluster::elected(|_| {}).await;
    let granted = cluster.store(asked).lease_grant(0, 1).await.unwrap();
    assert!(granted.id > 0 && granted.ttl_seconds > 1, "raised to what makes sense: {granted:?}");
    let id = granted.id;
    put_leased(&cluster, asked, "short", id).await;
    let long = cluster.store(asked).lease_grant(77, 3600).await.unwrap();
    assert_eq!((long.id, long.ttl_seconds), (77, 3600));
    put_leased(&cluster, leader, "long", 77).await;
    for i in 0..3 {
        let ttl = cluster.store(i).lease_keep_alive(77).await.unwrap();
        let info = cluster.store(i).lease_time_to_live(77, true).await.unwrap().unwrap();
        let all = cluster.store(i).leases().await.unwrap();
        assert_eq!((ttl, info.granted_ttl, info.keys.len()), (3600, 3600, 1));
        assert!(info.ttl > 3500 && all.contains(&77), "{info:?} {all:?}");
    }
    until("its end", async || cluster.get(asked, "short").await.is_none().then_some(())).await;
    assert_eq!(cluster.store(asked).lease_keep_alive(id).await, Ok(0));
    assert_eq!(cluster.store(asked).lease_time_to_live(id, false).await, Ok(None));
    // A new leader does not know the remaining time, so it resets leases to their full TTL.
    cluster.kill(leader);
    let (new, _) = cluster.leader().await;
    let info = cluster.store(new).lease_time_to_live(77, true).await;
    assert!(info.unwrap().unwrap().ttl > 3590);
    assert_eq!(cluster.get(new, "long").await.as_deref(), Some(""));
    cluster.store(new).lease_revoke(77).await.unwrap();
    assert_eq!(cluster.get(new, "long").await, None);
    cluster.restart(leader).await;
    cluster.equal_hashes().await;
    cluster.stop().await;
}

/// Total size of the files under `directory`, counting hard links once.
fn bytes_in(directory: &std::path::Path, seen: &mut HashSet<u64>) -> u64 {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap());
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        // The file was deleted concurrently.
        Err(_) => 0,
        Ok(found) if found.is_dir() => bytes_in(&entry.path(), seen),
        Ok(found) if seen.insert(found.ino()) => found.len(),
        Ok(_) => 0,
    };
    entries.map(size).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defragment_reclaims_deleted_data() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    let used = || {
        let (mut seen, directory) = (HashSet::new(), cluster.data_dir(leader));
        let parts = ["state", "snapshots"].map(|part| bytes_in(&directory.join(part), &mut seen));
        parts.iter().sum::<u64>()
    };
    let store = cluster.store(leader);
    for _ in 0..16 {
        let value: Vec<u8> = (0..256 << 10).map(|_| rand::random()).collect();
        store.txn(TxnRequest::put("large", value)).await.unwrap();
    }
    store.state.snapshots.build(&store.state.backend).unwrap();
    let full = used();
    assert!(full > 4 << 20, "{full}");
    let revision = store.txn(TxnRequest::delete(KeyRange::single("large"))).await.unwrap().revision;
    store.compact(revision, true).await.unwrap();
    store.defragment().await.unwrap();
    holds("the files are gone", || used() < 1 << 20).await;
    cluster.stop().await;
}

/// `etcdctl member add` supplies only a peer URL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unnamed_member_publishes_its_name() {
    let (mut cluster, leader, _) =
        Cluster::elected(|options| options.join = options.name == "m4").await;
    let request = NewMember { peer_url: cluster.one_more("http").peer_url, ..NewMember::default() };
    let id = cluster.store(leader).member_add(request).await.unwrap().id;
    cluster.restart(3).await;
    cluster.promote(3).await;
    let knows = |i| {
        let mut members = cluster.store(i).status().members.into_iter().map(|it| it.member);
        let new = members.find(|member| member.id == id && !member.learner);
        new.is_some_and(|new| new.name == "m4" && new.client_url == "http://client-4")
    };
    holds("all know its name, and it has a vote", || (0..4).all(knows)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_member_replaces_removed_leader() {
    let (mut cluster, leader, _) =
        Cluster::elected(|options| options.join = options.name == "m4").await;
    cluster.put(0, "k", "v").await.unwrap();
    let request = cluster.one_more("http");
    let asked = cluster.other_than(leader);
    let added = cluster.store(asked).member_add(request.clone()).await.unwrap();
    assert!(added.learner && added.id > 1000, "{added:?}");
    let refused = cluster.store(asked).member_add(request).await;
    assert!(matches!(refused, Err(StoreError::MemberExists(_))), "{refused:?}");
    // The new member is a learner, so it does not affect quorum before it starts.
    cluster.put(asked, "k", "w").await.unwrap();
    cluster.restart(3).await;
    assert_eq!(cluster.store(3).id(), added.id);
    cluster.promote(3).await;
    assert_eq!(cluster.get(3, "k").await.as_deref(), Some("w"));
    // Remove the leader, which transfers leadership first.
    let gone = cluster.store(leader).id();
    cluster.store(asked).member_remove(gone).await.unwrap();
    let unknown = cluster.store(asked).member_remove(4242).await;
    assert_eq!(unknown, Err(StoreError::MemberNotFound(4242)));
    cluster.fails(leader, "was removed").await;
    cluster.kill(leader);
    until("it does not start again", async || {
        let again = crate::RaftStore::start(cluster.options(leader), Default::default()).await;
        matches!(again.unwrap_err(), RaftStoreError::Removed { .. }).then_some(())
    })
    .await;
    cluster.put(3, "k", "x").await.unwrap();
    assert_eq!(cluster.store(3).status().members.len(), 3);
    cluster.equal_hashes().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_removal_refused_if_quorum_lost() {
    let (mut cluster, leader, dead) = Cluster::elected(|_| {}).await;
    let id = cluster.store(cluster.others(leader)[1]).id();
    // A member that is shutting down does not count towards quorum.
    cluster.store(dead).announce_shutdown();
    let refused = cluster.store(leader).member_remove(id).await;
    assert!(matches!(refused, Err(StoreError::Membership(_))), "{refused:?}");
    cluster.kill(dead);
    // Try immediately, while the dead member's last heartbeat is still recent.
    let refused = cluster.store(leader).member_remove(id).await;
    assert!(matches!(refused, Err(StoreError::Membership(_))), "{refused:?}");
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_wiped_disk_is_refused() {
    let mut cluster = Cluster::start(|_| {}).await;
    cluster.leader().await;
    cluster.registered().await;
    cluster.equal_hashes().await;
    // Without the check, the first member would bootstrap again and the last one would vote.
    for i in [0, 2] {
        cluster.close(i).await;
        std::fs::remove_dir_all(cluster.data_dir(i)).unwrap();
        cluster.restart(i).await;
        cluster.fails(i, "its data was lost").await;
        assert_eq!(cluster.store(i).raft_metrics().last_log_index, None, "it took no part");
        cluster.kill(i);
        // The other two keep serving, after an election if the first member was the leader. Check
        // only once, since wiping a second member loses the quorum.
        if i == 0 {
            until("a write of the others", async || cluster.put(1, "k", "v").await.ok()).await;
        }
    }
    cluster.kill(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_wiped_first_member_does_not_rebootstrap() {
    let mut cluster = Cluster::start(|_| {}).await;
    cluster.leader().await;
    cluster.put(0, "k", "v").await.unwrap();
    cluster.registered().await;
    cluster.equal_hashes().await;
    (0..3).for_each(|i| cluster.kill(i));
    cluster.wait_closed(0).await;
    std::fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    cluster.restart(0).await;
    // The member must keep waiting, even past the bootstrap wait.
    tokio::time::sleep(BOOTSTRAP_WAIT + Duration::from_secs(1)).await;
    assert!(!*cluster.store(0).admitted.borrow(), "it votes");
    assert_eq!(cluster.store(0).raft_metrics().current_term, 0);
    cluster.restart_all([1, 2]).await;
    cluster.fails(0, "its data was lost").await;
    cluster.kill(0);
    until("the others go on", async || cluster.put(1, "k", "w").await.ok()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_restore_creates_new_cluster() {
    let cluster = Cluster::start(|_| {}).await;
    cluster.leader().await;
    for n in 0..200 {
        cluster.put(n % 3, &format!("k{n}"), "v").await.unwrap();
    }
    cluster.store(0).lease_grant(7, 3600).await.unwrap();
    put_leased(&cluster, 0, "leased", 7).await;
    let (revision, image) = cluster.snapshot(1).await;
    let mut new = Cluster::empty("http", |options| options.cluster_id = "restored".into());
    let file = new.dir.path().join("snapshot");
    std::fs::write(&file, &image).unwrap();
    assert_eq!(crate::verify(&file).unwrap().revision, revision);
    let damaged = new.dir.path().join("damaged");
    let mut bytes = image.clone();
    bytes[image.len() / 2] ^= 1;
    std::fs::write(&damaged, &bytes).unwrap();
    // A failed restore from a corrupt file does not block the next attempt.
    crate::restore(&damaged, &new.options(0), false).await.unwrap_err();
    let error = crate::verify(&damaged).unwrap_err();
    assert!(matches!(error, RaftStoreError::Snapshot { .. }), "{error}");
    for i in 0..3 {
        let restored = crate::restore(&file, &new.options(i), false).await.unwrap();
        assert_eq!(restored.revision, revision);
        let error = crate::restore(&file, &new.options(i), false).await.unwrap_err();
        assert!(matches!(error, RaftStoreError::Options(_)), "{error}");
    }
    new.restart_all(0..3).await;
    new.leader().await;
    assert_eq!(new.get(2, "k199").await.as_deref(), Some("v"));
    assert!(new.put(1, "after", "v").await.unwrap() > revision + quorate_store::SKIPPED_REVISIONS);
    assert!(new.store(1).status().compact_revision > revision, "old watchers must list again");
    assert_ne!(new.store(1).incarnation(), cluster.store(1).incarnation());
    new.store(0).lease_revoke(7).await.unwrap();
    assert_eq!(new.get(0, "leased").await, None);
    new.equal_hashes().await;
    cluster.stop().await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_is_compacted_automatically() {
    let cluster =
        Cluster::start(|options| options.auto_compaction = AutoCompaction::Revisions(50)).await;
    cluster.leader().await;
    let mut last = 0;
    for _ in 0..100 {
        last = cluster.put(1, "k", "v").await.unwrap();
    }
    // Without further writes, all members compact until no compaction is due.
    let done = |i| {
        let store = cluster.store(i);
        let status = store.status();
        // 50 revisions are retained, plus up to 5 that do not trigger a compaction yet.
        let far = status.compact_revision + 50 + 5 >= last;
        status.revision == last && far && store.state.machine.compaction().borrow().is_swept()
    };
    holds("the old records are gone", || (0..3).all(done)).await;
    let hash = async |i| cluster.store(i).hash_kv(0).await;
    let hashes = [hash(0).await, hash(1).await, hash(2).await];
    assert!(hashes.iter().all(|hash| hash == &hashes[0] && hash.is_ok()), "{hashes:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exceeded_quota_rejects_puts_until_compaction() {
    let cluster = Cluster::start(|options| {
        options.size_budget = 4 << 20;
        options.auto_compaction = AutoCompaction::Off;
        options.disk_reserve = 0;
    })
    .await;
    cluster.leader().await;
    let value = "x".repeat(64 << 10);
    let refused = until("no space", async || cluster.put(1, "big", &value).await.err()).await;
    assert!(matches!(refused, StoreError::NoSpace(_)), "{refused}");
    let has_alarm = |i| !cluster.store(i).status().alarms.is_empty();
    holds("the alarm is seen everywhere", || (0..3).all(has_alarm)).await;
    let delete = TxnRequest::delete(KeyRange::single("big"));
    let revision = cluster.store(2).txn(delete).await.unwrap().revision;
    tokio::time::timeout(TIMEOUT, cluster.store(1).compact(revision, true)).await.unwrap().unwrap();
    until("there is space again", async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.put(1, "small", "v").await.ok()
    })
    .await;
    cluster.stop().await;
}

fn full(member: MemberId) -> Alarm {
    Alarm { member, kind: AlarmKind::NoSpace.into() }
}

async fn no_alarm(cluster: &Cluster, on: usize) {
    holds("the alarm is lifted", || cluster.store(on).status().alarms.is_empty()).await;
    cluster.put(on, "k", "v").await.unwrap();
}

/// A full disk often crashes the process, so the alarm must be cleared by a process that did not
/// raise it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_clears_stale_nospace_alarm() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    let member = cluster.store(cluster.other_than(leader)).id();
    // Retry, since the member may clear the alarm before the test sees it.
    until("the alarm is on", async || {
        cluster.store(leader).set_alarm(full(member), true).await.unwrap();
        cluster.store(leader).status().alarms.contains(&full(member)).then_some(())
    })
    .await;
    no_alarm(&cluster, leader).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_clears_alarm_of_removed_member() {
    let (mut cluster, _, gone) = Cluster::elected(|_| {}).await;
    let member = cluster.store(gone).id();
    cluster.kill(gone);
    let (leader, _) = cluster.leader().await;
    // Retry, since the killed member may still clear the alarm while its tasks stop.
    until("nothing is taken", async || {
        cluster.store(leader).set_alarm(full(member), true).await.unwrap();
        cluster.put(leader, "k", "v").await.err()
    })
    .await;
    cluster.store(leader).member_remove(member).await.unwrap();
    no_alarm(&cluster, leader).await;
    cluster.stop().await;
}

/// Simulates a cancelled caller or a leader crash while the cluster is in joint consensus.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_completes_abandoned_joint_consensus() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    // A change of one voter needs no joint consensus, so remove two.
    let kept = std::collections::BTreeSet::from([cluster.store(leader).id()]);
    let only_leader = openraft::ChangeMembers::ReplaceAllVoters(kept.clone());
    let change = cluster.on(leader, move |store| async move {
        let joint = async {
            let mut metrics = store.raft.server_metrics();
            loop {
                let now = metrics.borrow_and_update().membership_config.clone();
                if now.membership().get_joint_config().len() > 1 {
                    return;
                }
                metrics.changed().await.unwrap();
            }
        };
        tokio::select! {
            biased;
            () = joint => true,
            _ = store.raft.change_membership(only_leader, false) => false,
        }
    });
    assert!(change.await, "the change was not caught half way");
    // The full metrics lag behind the server metrics above, so they may briefly still show only the
    // old voter set.
    holds("one set of voters without the removed ones", || {
        let metrics = cluster.store(leader).raft_metrics();
        *metrics.membership_config.membership().get_joint_config() == [kept.clone()]
    })
    .await;
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_check_ignores_leader_shutting_down() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    let other = cluster.store(cluster.other_than(leader)).id();
    cluster.store(leader).announce_shutdown();
    let refused = cluster.store(leader).member_remove(other).await;
    assert!(matches!(refused, Err(StoreError::Membership(_))), "{refused:?}");
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.stop().await;
}
