//! Tests that a damaged disk loses no write, and that its repair does no harm.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_store::{Consistency, RangeRequest, Store, StoreError, StoreWarning};

use crate::log::StoredLog;
use crate::tests::accidents_test::{copy, write};
use crate::tests::cluster_test::{Cluster, holds, until};
use crate::tests::standby_test;
use crate::{FindBackup, Options, RaftStore, failpoint};

const ELECTION: Duration = Duration::from_secs(1);

impl Cluster {
    /// Kills a member, and leaves its directory as it was at that moment.
    async fn crash(&mut self, i: usize) {
        let (dir, saved) = (self.data_dir(i), self.dir.path().join("crashed"));
        let store = self.store(i);
        let kept = (store.log.keep_files(), store.state.backend.keep_files());
        copy(&dir, &saved);
        drop(kept);
        drop(store);
        self.close(i).await;
        fs::remove_dir_all(&dir).unwrap();
        fs::rename(saved, dir).unwrap();
    }

    /// Crashes the three voters. The leader is the last, or the others would elect one and write.
    async fn crash_voters(&mut self) {
        let leader = self.leader().await.0;
        for offset in 1..=3 {
            self.crash((leader + offset) % 3).await;
        }
    }

    /// Restarts the members that ask for it, as a master does, until `check` holds.
    async fn supervise(&mut self, what: &str, check: impl Fn(&Self) -> bool) {
        until(what, async || {
            for i in self.alive() {
                if self.store(i).should_restart().now_or_never().is_some() {
                    self.on(i, |store| async move { store.shutdown().await }).await;
                    self.store(i).record_damage().unwrap();
                    self.close(i).await;
                    self.restart(i).await;
                }
            }
            check(self).then_some(())
        })
        .await;
    }

    async fn reports(&mut self, i: usize, text: &str) {
        let damage = |cluster: &Self| cluster.store(i).status().damage.unwrap_or_default();
        self.supervise(text, |cluster| damage(cluster).contains(text)).await;
    }

    /// Waits until a member has made this many repairs, and all members are whole and equal.
    pub async fn repaired(&mut self, i: usize, repairs: usize) {
        let is_whole = |cluster: &Self| {
            cluster.store(i).journal.recent_repairs() >= repairs
                && cluster.alive().iter().all(|i| cluster.store(*i).status().damage.is_none())
        };
        self.supervise("the repair", is_whole).await;
        write(self, i, "repaired").await;
        self.equal_hashes().await;
    }

    /// Waits until all members have registered and synced the same log, so that no file changes.
    pub async fn settled(&self) {
        holds("all are idle", || {
            let is_idle = |i: &usize| {
                let (store, first) = (self.store(*i), self.store(self.alive()[0]));
                // Unlike a read of the directory, this changes only once both files are written.
                let identity = store.identity.lock().clone();
                let stored = StoredLog::verify(&self.data_dir(*i).join("log"), &mut drop);
                store.state.machine.instances().unwrap().len() == identity.peers.len() + 1
                    && identity.incarnation.is_some()
                    && store.state.position().0 == first.log.last()
                    && stored.is_ok_and(|log| log.last == first.log.last())
                    && store.log.write_in_progress().is_none()
            };
            self.alive().iter().all(is_idle)
        })
        .await;
    }
}

fn tune(options: &mut Options) {
    options.election_timeout = ELECTION;
    options.find_backup = FindBackup(Arc::new(|_| Some("/backups/newest".into())));
}

/// The largest file in `directory` whose name contains `part`.
fn file(directory: &Path, part: &str) -> PathBuf {
    let all = fs::read_dir(directory).unwrap().flatten();
    let named = all.filter(|entry| entry.file_name().to_string_lossy().contains(part));
    named.max_by_key(|entry| entry.metadata().unwrap().len()).unwrap().path()
}

fn wal(data_dir: &Path) -> PathBuf {
    file(&data_dir.join("log"), ".log")
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn flip_length(data_dir: &Path) {
    edit(&wal(data_dir), |bytes| bytes[5] ^= 0x40);
}

fn tear(data_dir: &Path) {
    edit(&wal(data_dir), |bytes| bytes.truncate(bytes.len() - 3));
}

/// A crashed cluster whose member 2 lacks the key "acked".
async fn with_lagging_member() -> Cluster {
    let mut cluster = Cluster::start(tune).await;
    cluster.settled().await;
    cluster.crash(2).await;
    copy(&cluster.data_dir(1), &cluster.dir.path().join("older"));
    for key in ["a", "b", "c", "acked"] {
        write(&cluster, 0, key).await;
    }
    cluster.settled().await;
    cluster.crash(1).await;
    cluster.crash(0).await;
    cluster
}

fn roll_back(cluster: &Cluster) {
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    fs::rename(cluster.dir.path().join("older"), cluster.data_dir(1)).unwrap();
}

async fn assert_no_leader(cluster: &Cluster) {
    tokio::time::timeout(ELECTION * 3, cluster.leader()).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_log_waits_for_the_other_copy() {
    let damages: [fn(&Path); 4] = [
        flip_length,
        tear,
        |dir| fs::remove_dir_all(dir.join("log")).unwrap(),
        |dir| {
            edit(&wal(dir), Vec::clear);
            edit(&dir.join("log.extent"), Vec::clear);
        },
    ];
    let check = async |damage: fn(&Path)| {
        let mut cluster = with_lagging_member().await;
        damage(&cluster.data_dir(1));
        cluster.restart_all([1, 2]).await;
        cluster.reports(1, "waiting for m1:").await;
        assert_no_leader(&cluster).await;
        cluster.restart(0).await;
        cluster.repaired(1, 0).await;
        assert_eq!(cluster.get(2, "acked").await.as_deref(), Some("v"));
        cluster.stop().await;
    };
    // Each spends most of its time waiting for election timeouts.
    futures::future::join_all(damages.map(|damage| Box::pin(check(damage)))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_complete_peer_repairs_a_log() {
    let mut cluster = with_lagging_member().await;
    flip_length(&cluster.data_dir(1));
    let damaged = fs::read(wal(&cluster.data_dir(1))).unwrap();
    cluster.restart_all([1, 0]).await;
    cluster.repaired(1, 1).await;
    assert_eq!(cluster.get(1, "acked").await.as_deref(), Some("v"));
    assert_eq!(fs::read(wal(&cluster.data_dir(1).join("damaged/1"))).unwrap(), damaged);
    cluster.store(1).erase_compacted().await.unwrap();
    assert!(!cluster.data_dir(1).join("damaged").exists(), "old Secrets remain");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_repair_keeps_the_only_log() {
    let mut cluster = with_lagging_member().await;
    fs::remove_file(cluster.data_dir(1).join("state/CURRENT")).unwrap();
    cluster.restart_all([1, 2]).await;
    cluster.repaired(1, 1).await;
    assert_eq!(cluster.get(2, "acked").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_majority_stops_and_names_backup() {
    let mut cluster = with_lagging_member().await;
    (0..2).for_each(|i| flip_length(&cluster.data_dir(i)));
    let damaged = fs::read(wal(&cluster.data_dir(0))).unwrap();
    cluster.restart_all(0..3).await;
    cluster.reports(0, "no master has an intact copy").await;
    cluster.reports(0, "restore the backup /backups/newest").await;
    assert_no_leader(&cluster).await;
    assert_eq!(fs::read(wal(&cluster.data_dir(0))).unwrap(), damaged);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn torn_tails_on_all_members_recover() {
    let mut cluster = Cluster::start(tune).await;
    cluster.settled().await;
    for key in ["acked", "torn"] {
        write(&cluster, 0, key).await;
        cluster.settled().await;
    }
    cluster.crash_voters().await;
    for i in 0..3 {
        tear(&cluster.data_dir(i));
    }
    cluster.restart_all(0..3).await;
    cluster.repaired(0, 0).await;
    assert_eq!(cluster.get(0, "acked").await.as_deref(), Some("v"));
    assert!((0..3).all(|i| !cluster.data_dir(i).join("damaged").exists()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_master_cuts_only_its_last_write() {
    let mut cluster = Cluster::empty("http", tune);
    cluster.members.truncate(1);
    cluster.restart(0).await;
    cluster.settled().await;
    write(&cluster, 0, "acked").await;
    write(&cluster, 0, "last").await;
    cluster.crash(0).await;
    let dir = cluster.data_dir(0);
    flip_length(&dir);
    let error = RaftStore::start(cluster.options(0), Default::default()).await.unwrap_err();
    assert!(error.to_string().contains("restore the backup /backups/newest"), "{error}");

    flip_length(&dir);
    edit(&wal(&dir), |bytes| *bytes.last_mut().unwrap() ^= 0x40);
    cluster.restart(0).await;
    assert_eq!(cluster.get(0, "acked").await.as_deref(), Some("v"));
    assert_eq!(cluster.get(0, "last").await, None);
    assert!(cluster.store(0).status().warnings[0].1.contains("possible loss"));

    cluster.close(0).await;
    fs::remove_file(dir.join("state/CURRENT")).unwrap();
    let error = RaftStore::start(cluster.options(0), Default::default()).await.unwrap_err();
    assert!(error.to_string().contains("its log is complete"), "{error}");
    fs::remove_dir_all(dir.join("state")).unwrap();
    cluster.restart(0).await;
    assert_eq!(cluster.get(0, "acked").await.as_deref(), Some("v"));
    assert!(cluster.store(0).status().warnings[0].1.contains("state: it was missing"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrub_finds_damage_in_unread_files() {
    let mut cluster = Cluster::start(|options| {
        tune(options);
        (options.scrub_every, options.max_repairs) = (Duration::from_millis(200), 9);
    })
    .await;
    let damages: [fn(&Path); 5] = [
        flip_length,
        |dir| fs::remove_file(dir.join("log.extent")).unwrap(),
        |dir| edit(&dir.join("identity.json"), Vec::clear),
        |dir| fs::remove_file(file(&dir.join("snapshots"), "").join("CURRENT")).unwrap(),
        |dir| edit(&file(&dir.join("state"), ".sst"), |bytes| bytes[9] ^= 1),
    ];
    for (repairs, damage) in (1..).zip(damages) {
        cluster.settled().await;
        let state = Arc::clone(&cluster.store(0).state);
        state.snapshots.build(&state.backend).unwrap();
        drop(state);
        damage(&cluster.data_dir(0));
        cluster.repaired(0, repairs).await;
    }
    assert!((1..3).all(|i| cluster.store(i).journal.recent_repairs() == 0), "a false alarm");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_disk_is_left_out_until_rebuilt() {
    let mut cluster = Cluster::start(|options| options.max_repairs = 1).await;
    for is_first in [true, false] {
        cluster.settled().await;
        cluster.close(1).await;
        fs::remove_dir_all(cluster.data_dir(1).join("log")).unwrap();
        cluster.restart(1).await;
        if is_first {
            cluster.repaired(1, 1).await;
        }
    }
    cluster.reports(1, "keeps failing").await;
    write(&cluster, 0, "acked").await;
    cluster.close(1).await;
    for step in ["refill-after-log", "refill-without-state"] {
        failpoint::arm(Some(step));
        let error = crate::rebuild(&cluster.options(1)).await.unwrap_err();
        assert!(error.to_string().contains(step), "{error}");
    }
    failpoint::arm(None);
    crate::rebuild(&cluster.options(1)).await.unwrap();
    cluster.restart(1).await;
    cluster.repaired(1, 0).await;
    assert_eq!(cluster.get(1, "acked").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn witness_keeps_rolled_back_member_from_electing() {
    let mut cluster = with_lagging_member().await;
    roll_back(&cluster);
    cluster.restart(0).await;
    // The witness answers, but does not campaign.
    let witness = cluster.store(0);
    let mute = async {
        loop {
            witness.raft.runtime_config().elect(false);
            tokio::time::sleep(ELECTION / 100).await;
        }
    };
    let others = async {
        cluster.restart_all([1, 2]).await;
        assert_no_leader(&cluster).await;
    };
    tokio::select! { () = mute => {}, () = others => {} }
    witness.raft.runtime_config().elect(true);
    assert_eq!(cluster.get(2, "acked").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contradicted_member_stops_and_keeps_its_copy() {
    let mut cluster = with_lagging_member().await;
    roll_back(&cluster);
    cluster.restart_all([1, 2]).await;
    write(&cluster, 2, "later").await;
    cluster.restart(0).await;
    cluster.reports(0, "the other masters have lost writes").await;
    let read = cluster.store(0).range(RangeRequest::key("a"), Consistency::Serializable).await;
    assert!(matches!(read, Err(StoreError::Corrupt(_))), "{read:?}");
    for i in 0..3 {
        cluster.close(i).await;
    }
    let dir = cluster.data_dir(0);
    until("the recovery", async || crate::recover(&dir, false).await.ok()).await;
    cluster.restart(0).await;
    assert_eq!(cluster.get(0, "acked").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_reports_member_that_it_cannot_compare() {
    let mut cluster =
        Cluster::start(|options| options.check_every = Duration::from_millis(50)).await;
    cluster.settled().await;
    let leader = cluster.leader().await.0;
    // Reloading forgets the hashes.
    cluster.store(leader).state.machine.reload().unwrap();
    cluster.reports(leader, "cannot compare").await;
    write(&cluster, leader, "k").await;
    cluster.repaired(leader, 0).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_attempts_do_not_end_a_repair() {
    let mut cluster = Cluster::start(|options| options.max_repairs = 1).await;
    cluster.settled().await;
    cluster.close(1).await;
    fs::remove_dir_all(cluster.data_dir(1).join("log")).unwrap();
    // Nothing can be set aside while a file has the directory's name.
    let obstacle = cluster.data_dir(1).join("damaged");
    fs::write(&obstacle, "").unwrap();
    cluster.restart(1).await;
    cluster.reports(1, "retrying the repair").await;
    assert_eq!(cluster.store(1).journal.recent_repairs(), 0);
    fs::remove_file(obstacle).unwrap();
    cluster.repaired(1, 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_without_logs_copy_from_a_standby() {
    let mut cluster = standby_test::start(1).await;
    write(&cluster, 0, "acked").await;
    cluster.settled().await;
    cluster.crash_voters().await;
    for i in [1, 2] {
        fs::remove_dir_all(cluster.data_dir(i).join("log")).unwrap();
        cluster.restart(i).await;
    }
    cluster.repaired(1, 1).await;
    assert_eq!(cluster.get(2, "acked").await.as_deref(), Some("v"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolled_back_voters_name_the_standby_and_rebuild_from_it() {
    let mut cluster = standby_test::start(1).await;
    cluster.settled().await;
    let older = |cluster: &Cluster, i: usize| cluster.dir.path().join(format!("older{i}"));
    cluster.crash_voters().await;
    for i in 0..3 {
        copy(&cluster.data_dir(i), &older(&cluster, i));
    }
    cluster.restart_all(0..3).await;
    write(&cluster, 0, "acked").await;
    cluster.settled().await;
    for i in 0..3 {
        cluster.close(i).await;
        fs::remove_dir_all(cluster.data_dir(i)).unwrap();
        fs::rename(older(&cluster, i), cluster.data_dir(i)).unwrap();
    }
    cluster.restart_all(0..3).await;
    let withheld = |cluster: &Cluster, i: usize| {
        let mut warnings = cluster.store(i).status().warnings.into_iter();
        warnings.find(|(kind, _)| *kind == StoreWarning::VoteWithheld).map(|(_, text)| text)
    };
    let text = until("the refusal is reported", async || withheld(&cluster, 1)).await;
    assert!(text.contains("--rebuild, which copies them from m4"), "{text}");
    cluster.close(1).await;
    crate::rebuild(&cluster.options(1)).await.unwrap();
    cluster.restart(1).await;
    cluster.repaired(1, 0).await;
    assert_eq!(cluster.get(0, "acked").await.as_deref(), Some("v"));
    holds("it is over", || withheld(&cluster, 0).is_none()).await;
    cluster.stop().await;
}
