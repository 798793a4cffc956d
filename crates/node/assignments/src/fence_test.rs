use super::*;

/// Offers a message with the Node `uid` to an agent that holds the Node "own".
fn offer(
    fence: &mut Fence,
    (term, revision): (u64, u64),
    incarnation: Option<u64>,
    uid: &str,
) -> Result<(), Rejection> {
    let kind = Some(v1::KindRef { api_version: "v1".into(), kind: "Node".into() });
    let set = vec![v1::Object { kind, uid: uid.into(), ..Default::default() }];
    let message = v1::Assignments { term, revision, incarnation, set, ..Default::default() };
    fence.check(&message, Some("own")).map(|()| fence.advance(&message))
}

#[test]
fn pins_first_incarnation_and_accepts_missing_one() {
    let fence = &mut Fence::default();
    offer(fence, (1, 10), None, "own").unwrap();
    offer(fence, (2, 20), Some(7), "own").unwrap();
    offer(fence, (3, 30), None, "own").expect("the masters were rolled back");
    let other = offer(fence, (99, 999), Some(8), "other");
    assert_eq!(other, Err(Rejection::OtherIncarnation { theirs: 8, pinned: 7 }));
    offer(fence, (3, 30), Some(7), "own").expect("the impostor's term does not count");
}

#[test]
fn rejects_lagging_leader_until_caught_up() {
    for incarnation in [None, Some(7)] {
        let fence = &mut Fence::default();
        offer(fence, (1, 100), incarnation, "own").unwrap();
        let behind = offer(fence, (2, 99), incarnation, "own");
        assert_eq!(behind, Err(Rejection::Behind { revision: 99, newest: 100 }));
        offer(fence, (2, 100), incarnation, "own").unwrap();
        offer(fence, (1_000_002, 1_000_000_050), incarnation, "own").expect("after a recovery");
    }
}

#[test]
fn foreign_cluster_stays_rejected_at_higher_revision() {
    let fence = &mut Fence::default();
    offer(fence, (2, 100), None, "own").unwrap();
    offer(fence, (1, 30), None, "other").unwrap_err();
    offer(fence, (9, 30), Some(8), "third").unwrap_err();
    let later = offer(fence, (9, 500), None, "other");
    assert_eq!(later, Err(Rejection::ForeignNode { uid: "other".into() }));
    offer(fence, (2, 101), Some(7), "recreated").expect("nothing of the impostor was pinned");
}
