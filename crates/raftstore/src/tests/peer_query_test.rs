//! Tests of peer queries, which other members answer from memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use quorate_store::{MemberId, Store as _};

use crate::tests::cluster_test::{Cluster, TIMEOUT, until};

/// Sends a peer query from member `i`, and returns the answers sorted by member ID.
async fn asked(cluster: &Cluster, i: usize, timeout: Duration) -> Vec<(MemberId, Bytes)> {
    let mut answers = cluster.store(i).ask_members(Bytes::from_static(b"who"), timeout).await;
    answers.sort();
    answers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_queries_work_without_quorum() {
    let (mut cluster, leader, _) = Cluster::elected(|_| {}).await;
    assert!(asked(&cluster, leader, TIMEOUT).await.is_empty(), "nobody has said how to answer");
    let say = |i: usize| format!("who? {i}");
    for i in 0..3 {
        let answer = move |question: Bytes| format!("{}? {i}", str::from_utf8(&question).unwrap());
        cluster.store(i).answer_members(Arc::new(move |question| {
            std::future::ready(Bytes::from(answer(question))).boxed()
        }));
    }
    let others = [0, 1].map(|at| cluster.others(leader)[at]);
    let expected = others.map(|i| (cluster.store(i).id(), Bytes::from(say(i))));
    // Retry, since members that time out are omitted.
    let both = async || Some(asked(&cluster, leader, TIMEOUT).await).filter(|all| all.len() == 2);
    assert_eq!(until("both have answered", both).await, expected);
    let answered =
        async || cluster.store((leader + 1) % 3).ask_leader(Bytes::from_static(b"who")).await;
    assert_eq!(until("the leader has answered", answered).await, Bytes::from(say(leader)));

    // Queries need no quorum, and a dead member delays them by at most the timeout.
    let [left, dead] = others;
    cluster.kill(dead);
    until("one answer is left", async || {
        let begin = Instant::now();
        let answers = asked(&cluster, leader, Duration::from_millis(500)).await;
        assert!(begin.elapsed() < TIMEOUT);
        (answers == expected[..1]).then_some(())
    })
    .await;
    cluster.kill(left);
    until("nobody is left", async || {
        asked(&cluster, leader, Duration::from_millis(500)).await.is_empty().then_some(())
    })
    .await;
    cluster.stop().await;
}
