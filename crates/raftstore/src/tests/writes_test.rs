//! Cluster tests of the write path: leadership transfer, overload and read-only transactions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use prost::Message as _;
use quorate_proto::peer as pb;
use quorate_store::{
    Command, CommandResult, Compare, CompareResult, CompareTarget, DeleteRangeRequest, KeyRange,
    Op, OpResult, PutRequest, RangeRequest, Role, Store, StoreError, TxnRequest,
};

use crate::RaftStore;
use crate::raft::read_state::read_state;
use crate::tests::cluster_test::{Cluster, TIMEOUT, holds, until};
use crate::write::outcome::ProposeError;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_fences_old_leader() {
    let cluster = Cluster::start(|_| {}).await;
    let (old, old_term) = cluster.leader().await;
    let fenced = Command { fence: old_term, ..TxnRequest::put("k", "v").into() };
    cluster.store(old).propose(fenced.clone()).await.unwrap();
    cluster.equal_hashes().await;
    let target = cluster.other_than(old);
    let to = cluster.store(target).id();
    cluster.store(old).transfer_leadership(Some(to)).await.unwrap();
    let (new, new_term) = cluster.leader_after(old_term).await;
    assert_eq!(new, target);
    assert_eq!(cluster.store(old).propose(fenced).await, Err(StoreError::Fenced(new_term)));
    holds("the old leader knows", || cluster.store(old).leadership().borrow().ready.is_none())
        .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_are_no_server_changes() {
    let cluster = Cluster::start(|_| {}).await;
    let (leader, _) = cluster.leader().await;
    let follower = cluster.store(cluster.other_than(leader));
    let (mut server, mut changes) = (follower.server.clone(), 0);
    for _ in 0..40 {
        follower.txn(TxnRequest::put("k", "v")).await.unwrap();
        changes += usize::from(server.changed().now_or_never().is_some());
    }
    // The first membership may still be arriving.
    assert!(changes < 10, "{changes}");
    cluster.stop().await;
}

/// A status's role, term and leader must agree at every moment of a leader change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_is_consistent_during_leader_change() {
    let cluster = Cluster::start(|_| {}).await;
    let (old, old_term) = cluster.leader().await;
    let to = cluster.store(cluster.other_than(old)).id();
    // Poll without sleeping, since any inconsistency would be brief.
    let looks = cluster.alive().into_iter().map(|member| {
        let store = cluster.store(member);
        let deadline = Instant::now() + TIMEOUT;
        tokio::task::spawn_blocking(move || {
            loop {
                let status = store.status();
                let leads = status.leadership.leader.as_ref().is_some_and(|m| m.id == status.id);
                assert_eq!(status.role == Role::Leader, leads, "{status:?}");
                if status.leadership.term > old_term && status.leadership.leader.is_some() {
                    return;
                }
                assert!(Instant::now() < deadline, "no new leader: {status:?}");
            }
        })
    });
    let looks: Vec<_> = looks.collect();
    cluster.store(old).transfer_leadership(Some(to)).await.unwrap();
    for look in looks {
        look.await.unwrap();
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_shutdown_transfers_leadership() {
    let mut cluster = Cluster::start(|_| {}).await;
    let (leader, term) = cluster.leader().await;
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.shut_down(leader).await;
    let (new, new_term) = cluster.leader().await;
    assert!(new != leader && new_term > term);
    cluster.put(new, "k", "w").await.unwrap();
    cluster.restart(leader).await;
    assert_eq!(cluster.get(leader, "k").await.as_deref(), Some("w"));
    cluster.stop().await;
}

/// A follower that does not know the new leader yet still sends its writes to the old one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_after_shutdown_gets_not_leader() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    let late = |store: Arc<RaftStore>| async move {
        let request = together([TxnRequest::put("late", "v").into()]);
        store.proposer.handle(request).await.results[0].outcome()
    };
    assert_eq!(cluster.on(leader, late).await, pb::forward_result::Outcome::Applied);
    cluster.on(leader, |store| async move { store.shutdown().await }).await;
    assert_eq!(cluster.on(leader, late).await, pb::forward_result::Outcome::NotLeader);
    cluster.stop().await;
}

/// Builds a batch of commands as a follower would forward it.
fn together(commands: impl IntoIterator<Item = Command>) -> pb::ForwardRequest {
    let commands = commands.into_iter().map(|command| command.encode_to_vec().into());
    pb::ForwardRequest { commands: commands.collect(), timeout_ms: 10_000, number: 0 }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batched_commands_share_entry_but_not_results() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    let put = |key: &'static str, lease: i64| {
        let put = PutRequest { key: key.into(), lease, ..PutRequest::default() };
        Command::from(TxnRequest::unconditional([Op::Put(put)]))
    };
    // Lease 4711 does not exist.
    let commands = [put("a", 0), put("b", 4711), put("c", 0), put("a", 0)];
    let handle = |store: Arc<RaftStore>| async move {
        let reply = store.proposer.handle(together(commands)).await;
        let decode = |result: pb::ForwardResult| {
            assert_eq!(result.outcome(), pb::forward_result::Outcome::Applied);
            (CommandResult::decode(result.result).unwrap(), result.index)
        };
        reply.results.into_iter().map(decode).collect::<Vec<_>>()
    };
    let results = cluster.on(leader, handle).await;
    let first = results[0].0.revision;
    let seen: Vec<_> = results
        .iter()
        .map(|(result, _)| (result.revision - first, result.rejection.is_some()))
        .collect();
    assert_eq!(seen, [(0, false), (0, true), (1, false), (2, false)]);
    assert!(results.iter().all(|(_, index)| *index == results[0].1), "{results:?}");
    assert_eq!(cluster.get(cluster.other_than(leader), "c").await.as_deref(), Some(""));
    assert_eq!(cluster.get(leader, "b").await, None);
    cluster.equal_hashes().await;
    cluster.stop().await;
}

/// With Raft stalled and two entries in flight, a third write stays queued. It was never proposed,
/// so it fails definitely rather than with an unknown outcome.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queued_write_timeout_is_definite_failure() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    // Wait for the registration writes, which could otherwise occupy the in-flight slots.
    cluster.registered().await;
    cluster.put(leader, "k", "before").await.unwrap();
    let stalled = stall(&cluster, leader);
    let propose = |store: Arc<RaftStore>| async move {
        // Time out before the queue delay ends, after which the third write would be proposed too.
        let deadline = tokio::time::Instant::now() + Duration::from_millis(2);
        let write = |key: &str| {
            let command = Command::from(TxnRequest::put(key.to_owned(), "v"));
            store.proposer.propose(command.encode_to_vec().into(), deadline)
        };
        tokio::join!(write("a"), write("b"), write("c"))
    };
    let (a, b, c) = cluster.on(leader, propose).await;
    drop(stalled);
    assert!(matches!(a, Err(ProposeError::Unknown(_))), "{a:?}");
    assert!(matches!(b, Err(ProposeError::Unknown(_))), "{b:?}");
    assert!(matches!(c, Err(ProposeError::NotLeader)), "{c:?}");
    cluster.put(leader, "k", "after").await.unwrap();
    assert_eq!(cluster.get(leader, "c").await, None);
    cluster.equal_hashes().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_fails_no_writes() {
    // Use long timeouts, so that in-flight writes drain even on a slow disk.
    let long = Duration::from_secs(5);
    let cluster = Cluster::start(move |it| (it.drain, it.old_leader_grace) = (long, long)).await;
    cluster.leader().await;
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicU64::new(0));
    let writers: Vec<_> = (0..12)
        .map(|writer| {
            let (stop, written) = (Arc::clone(&stop), Arc::clone(&written));
            let store = cluster.store(writer % 3);
            cluster.runtime(writer % 3).spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    let put = TxnRequest::put(format!("w{writer}"), "v");
                    store.propose(put.into()).await.unwrap();
                    written.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    for _ in 0..5 {
        let before = written.load(Ordering::Relaxed);
        holds("writes", || written.load(Ordering::Relaxed) > before + 100).await;
        let (leader, _) = cluster.leader().await;
        until("handed over", async || cluster.store(leader).transfer_if_leader().await.ok()).await;
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.expect("no write fails");
    }
    cluster.equal_hashes().await;
    cluster.stop().await;
}

/// Blocks Raft on this member until the returned sender is dropped. Its connections stay open, so
/// peers cannot tell that it will not respond.
fn stall(cluster: &Cluster, i: usize) -> std::sync::mpsc::Sender<()> {
    let (stalled, until_then) = std::sync::mpsc::channel::<()>();
    let raft = cluster.store(i).raft.clone();
    cluster.runtime(i).spawn(async move {
        read_state(&raft, move |_| until_then.recv().unwrap_err()).await.unwrap();
    });
    stalled
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_abandon_stalled_leader_after_failover() {
    // Longer than the test's own timeout, so that no request can finish by timing out.
    let (cluster, silent, _) =
        Cluster::elected(|options| options.request_timeout = TIMEOUT * 3).await;
    cluster.put(silent, "k", "before").await.unwrap();
    let others = cluster.others(silent);
    let stalled = stall(&cluster, silent);
    // More requests than are forwarded at once.
    let calls: Vec<_> = others
        .iter()
        .flat_map(|i| std::iter::repeat_n(*i, 40))
        .map(|i| {
            let (writes, reads) = (cluster.store(i), cluster.store(i));
            let runtime = cluster.runtime(i);
            let write = async move { writes.propose(TxnRequest::put("k", "v").into()).await };
            (runtime.spawn(write), runtime.spawn(async move { reads.read_revision().await }))
        })
        .collect();
    let is_ready = |i: &usize| cluster.store(*i).leadership().borrow().ready.is_some();
    holds("another leader", || others.iter().any(is_ready)).await;
    for (write, read) in calls {
        let write = tokio::time::timeout(TIMEOUT, write).await.expect("a write is stuck");
        assert!(matches!(write.unwrap(), Ok(_) | Err(StoreError::OutcomeUnknown(_))));
        let read = tokio::time::timeout(TIMEOUT, read).await.expect("a read is stuck");
        read.unwrap().unwrap();
    }
    for i in others {
        cluster.put(i, "k", "after").await.unwrap();
    }
    drop(stalled);
    cluster.equal_hashes().await;
    cluster.stop().await;
}

/// Commands are bounded in size, but their responses are not. With a limit, the leader could apply
/// a command and be unable to report the result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_relays_very_large_response() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    let deleted = cluster.on(cluster.other_than(leader), |store| async move {
        let value = bytes::Bytes::from(vec![b'x'; 1 << 20]);
        for n in 0..34 {
            store.txn(TxnRequest::put(format!("k{n}"), value.clone())).await.unwrap();
        }
        let all =
            Op::DeleteRange(DeleteRangeRequest { range: KeyRange::prefix("k"), prev_kv: true });
        store.txn(TxnRequest::unconditional([all])).await
    });
    let answer = deleted.await.unwrap();
    let Some(OpResult::DeleteRange(deleted)) = &answer.responses[0].result else {
        panic!("no answer to the deletion");
    };
    assert_eq!(deleted.prev_kvs.len(), 34);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overload_rejects_writes_then_recovers() {
    let (cluster, leader, _) = Cluster::elected(|options| options.max_in_flight = 4).await;
    let (mut done, mut refused) = (0, 0);
    // The leader and a follower each have their own limit.
    for at in [leader, cluster.other_than(leader)] {
        let writes: Vec<_> = (0..64)
            .map(|n| {
                let store = cluster.store(at);
                let put = TxnRequest::put(format!("k{n}"), "v");
                let write = async move { store.propose(put.into()).await };
                cluster.runtime(at).spawn(write)
            })
            .collect();
        for write in writes {
            match write.await.unwrap() {
                Ok(_) => done += 1,
                Err(StoreError::Overloaded(_)) => refused += 1,
                Err(error) => panic!("{error}"),
            }
        }
        cluster.put(at, "k", "w").await.expect("when the others are done there is room again");
    }
    assert!(done > 0 && refused > 0, "{done} done, {refused} refused");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_only_txn_is_linearizable_and_unlogged() {
    let cluster = Cluster::start(|_| {}).await;
    // Wait for the startup writes: one registration per member.
    cluster.registered().await;
    // Retry if the term changes, since a new leader appends an entry of its own.
    until("rounds within one term", async || {
        let (leader, term) = cluster.leader().await;
        cluster.put(leader, "k", "before").await.unwrap();
        let before = cluster.store(leader).state.next_index();
        for round in 0..20 {
            let value = round.to_string();
            cluster.put(leader, "k", &value).await.unwrap();
            reads_fresh(&cluster, cluster.other_than(leader), value).await;
        }
        cluster.put(leader, "k", "after").await.unwrap();
        let after = cluster.store(leader).state.next_index();
        (cluster.leader().await == (leader, term))
            .then(|| assert_eq!(after, before + 21, "21 puts, and nothing else"))
    })
    .await;
    cluster.stop().await;
}

/// Checks that a read-only transaction on member `i` sees `value` for key `k`.
async fn reads_fresh(cluster: &Cluster, i: usize, value: String) {
    let compare = Compare {
        range: KeyRange::single("k"),
        result: CompareResult::Equal.into(),
        target: Some(CompareTarget::Value(value.clone().into())),
    };
    let read = TxnRequest::unconditional([Op::Range(RangeRequest::key("k"))]);
    let request = TxnRequest { compare: vec![compare], ..read };
    let done = cluster.store(i).txn(request).await.unwrap();
    assert!(done.succeeded, "a stale state in round {value}");
    let Some(OpResult::Range(range)) = &done.responses[0].result else { panic!("{done:?}") };
    assert_eq!(range.kvs[0].value, value);
}

/// An undecodable entry would crash every member, again on each restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_deeply_nested_transaction() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    let nest = |inner, _| TxnRequest::unconditional([Op::Txn(inner)]);
    let deep = (0..50).fold(TxnRequest::put("k", "v"), nest);
    let refused = cluster.store(leader).propose(deep.into()).await;
    assert!(matches!(refused, Err(StoreError::Invalid(_))), "{refused:?}");
    cluster.put(leader, "k", "w").await.unwrap();
    cluster.equal_hashes().await;
    cluster.stop().await;
}

/// A pause holds all write permits until it ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_pause_is_not_reported_as_overload() {
    let (cluster, leader, _) = Cluster::elected(|_| {}).await;
    let store = cluster.store(leader);
    let stop = Arc::new(AtomicBool::new(false));
    let (pauses, until_then) = (Arc::clone(&store), Arc::clone(&stop));
    let pausing = tokio::spawn(async move {
        for _ in 0..20_000 {
            drop(pauses.proposer.pause().await);
        }
        until_then.store(true, Ordering::Relaxed);
    });
    let admitting = tokio::task::spawn_blocking(move || {
        while !stop.load(Ordering::Relaxed) {
            let refused = store.proposer.admit(1).err();
            let overloaded = matches!(refused, Some(ProposeError::Overloaded(_)));
            assert!(!overloaded, "{refused:?}");
        }
    });
    admitting.await.unwrap();
    pausing.await.unwrap();
    cluster.stop().await;
}
