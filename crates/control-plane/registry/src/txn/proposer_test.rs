use quorate_store::{
    Alarm, AlarmKind, AlarmRequest, Compare, KeyRange, MemoryStore, PutRequest, RangeRequest, Store,
};

use super::*;

fn put(key: &'static str, at: u64) -> TxnRequest {
    let put = PutRequest { key: key.into(), value: "x".into(), ..PutRequest::default() };
    TxnRequest {
        compare: vec![Compare::mod_revision(key, at)],
        success: vec![quorate_store::Op::Put(put).into()],
        failure: vec![quorate_store::Op::Range(RangeRequest::key(key)).into()],
    }
}

fn proposer() -> (Arc<MemoryStore>, Proposer) {
    let store = MemoryStore::new();
    (Arc::clone(&store), Proposer::new(store, Duration::from_secs(5)))
}

#[tokio::test]
async fn batched_transactions_keep_separate_outcomes() {
    let (store, proposer) = proposer();
    let before = store.status().last_index;
    let txns = [put("a", 0), put("b", 0), put("a", 0), put("c", 0), put("a", 2)];
    let answers =
        join_all(txns.into_iter().map(|txn| proposer.propose(txn, Conditions::default()))).await;
    let came: Vec<_> = answers.into_iter().map(|answer| answer.unwrap()).collect();
    let seen: Vec<_> = came.iter().map(|answer| (answer.succeeded, answer.revision)).collect();
    assert_eq!(seen, [(true, 2), (true, 3), (false, 3), (true, 4), (true, 5)]);
    assert_eq!(store.status().last_index, before + 1);
    let Some(OpResult::Range(found)) = &came[2].responses[0].result else { panic!("{came:?}") };
    assert_eq!(found.kvs[0].mod_revision, 2, "the one that was first");
}

#[tokio::test]
async fn refused_transaction_does_not_fail_batch() {
    let (store, proposer) = proposer();
    proposer.propose(put("old", 0), Conditions::default()).await.unwrap();
    let alarm = Alarm { member: 1, kind: AlarmKind::NoSpace.into() };
    let full = CommandKind::Alarm(AlarmRequest { alarm, active: true });
    store.propose(full.into()).await.unwrap();
    let txns = [put("new", 0), TxnRequest::delete(KeyRange::single("old"))];
    let answers =
        join_all(txns.into_iter().map(|txn| proposer.propose(txn, Conditions::default()))).await;
    assert!(matches!(answers[0], Err(RegistryError::Unavailable { .. })), "{:?}", answers[0]);
    assert!(answers[1].as_ref().unwrap().succeeded);
}

/// The leader's response is lost, and the retry fails because the local disk is full. Returning
/// that error would make the client retry on the next master and collide with its own object.
#[tokio::test]
async fn refusal_after_lost_response_is_outcome_unknown() {
    for together in [1, 2] {
        let store = MemoryStore::new();
        let asked = Arc::new(Mutex::new(0));
        let (count, behind) = (Arc::clone(&asked), Arc::clone(&store));
        let propose_fn = move |command| {
            let store = Arc::clone(&behind);
            *count.lock() += 1;
            let first = *count.lock() == 1;
            async move {
                if !first {
                    return Err(StoreError::NoSpace("the disk is used up".into()));
                }
                store.propose(command).await?;
                Err(StoreError::OutcomeUnknown("the leader went away".into()))
            }
            .boxed()
        };
        let proposer = Proposer::over(Arc::new(propose_fn), Duration::from_secs(5));
        let keys = ["a", "b"].into_iter().take(together);
        let answers =
            join_all(keys.map(|key| proposer.propose(put(key, 0), Conditions::default()))).await;
        for answer in answers {
            assert!(matches!(answer, Err(RegistryError::OutcomeUnknown(_))), "{answer:?}");
        }
        assert_eq!(*asked.lock(), 2, "nothing is asked anew under another id");
    }
}

#[tokio::test]
async fn stale_fence_fails_only_its_transaction() {
    let (store, proposer) = proposer();
    store.set_term(5);
    let of = |key, fence| proposer.propose(put(key, 0), Conditions { fence, essential: false });
    let (a, b, c, d, e) = tokio::join!(
        of("a", None),
        of("b", Some(4)),
        of("c", None),
        of("d", Some(5)),
        of("e", Some(4))
    );
    assert!(a.is_ok() && c.is_ok() && d.is_ok());
    assert!(matches!(b, Err(RegistryError::Fenced(_))), "{b:?}");
    assert!(matches!(e, Err(RegistryError::Fenced(_))), "{e:?}");
}

#[tokio::test]
async fn oversized_batch_is_split() {
    let (store, proposer) = proposer();
    let before = store.status().last_index;
    let all = (0..2 * MAX_BATCH).map(|_| proposer.propose(put("a", 0), Conditions::default()));
    let answers = join_all(all).await;
    assert_eq!(answers.iter().filter(|answer| answer.as_ref().unwrap().succeeded).count(), 1);
    assert_eq!(store.status().last_index, before + 2);
}

#[tokio::test(start_paused = true)]
async fn stalled_proposals_do_not_block_new_ones() {
    let store = MemoryStore::new();
    let asked = Arc::new(Mutex::new(0));
    let count = Arc::clone(&asked);
    // The first `MAX_IN_FLIGHT` commands hang forever.
    let propose_fn = move |command| {
        let store = Arc::clone(&store);
        *count.lock() += 1;
        let hangs = *count.lock() <= MAX_IN_FLIGHT;
        async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            store.propose(command).await
        }
        .boxed()
    };
    let proposer = Proposer::over(Arc::new(propose_fn), Duration::from_secs(5));
    let mut hanging = Vec::new();
    for key in ["a", "b"] {
        let proposer = proposer.clone();
        hanging.push(tokio::spawn(async move {
            proposer.propose(put(key, 0), Conditions::default()).await
        }));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let start = Instant::now();
    let (c, d) = tokio::join!(
        proposer.propose(put("c", 0), Conditions::default()),
        proposer.propose(put("d", 0), Conditions::default()),
    );
    assert!(c.is_ok() && d.is_ok());
    assert!(start.elapsed() < 2 * BATCH_STALL_TIMEOUT, "{:?}", start.elapsed());
    assert_eq!(*asked.lock(), MAX_IN_FLIGHT + 1, "together");
    for hanging in hanging {
        let answer = hanging.await.unwrap();
        assert!(matches!(answer, Err(RegistryError::OutcomeUnknown(_))), "{answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_retries_of_abandoned_transactions() {
    let store = MemoryStore::new();
    let second = Duration::from_secs(1);
    let (behind, quorum_returns) = (Arc::clone(&store), Instant::now() + 3 * second);
    let propose_fn = move |command| {
        let store = Arc::clone(&behind);
        async move {
            if Instant::now() < quorum_returns {
                return Err(StoreError::OutcomeUnknown("no quorum".into()));
            }
            store.propose(command).await
        }
        .boxed()
    };
    let proposer = Proposer::over(Arc::new(propose_fn), 5 * second);
    let before = store.status().revision;
    let write = proposer.propose(put("a", 0), Conditions { fence: Some(1), essential: false });
    assert!(tokio::time::timeout(second, write).await.is_err());
    assert!(tokio::time::timeout(second, proposer.drain()).await.is_err());
    assert_eq!(store.status().revision, before);
    // The cancelled drain must not hide the transaction from this one.
    tokio::time::timeout(2 * second, proposer.drain()).await.unwrap();
    assert_eq!(store.status().revision, before + 1);
}
