use crate::evidence::{Compaction, Evidence, WatchItem, WatchLog, Write, Writes};
use crate::invariants::{Invariant, violations};

fn change(revision: u64, key: &str, value: u64) -> WatchItem {
    WatchItem::Change { revision, key: key.into(), value: Some(value), previous: None }
}

fn log(items: &[WatchItem]) -> WatchLog {
    WatchLog { name: "w".into(), prefix: String::new(), from: 4, items: items.to_vec() }
}

fn found(invariant: &Invariant, items: &[WatchItem]) -> usize {
    let evidence = Evidence { watches: vec![log(items)], ..Evidence::default() };
    violations(invariant, &evidence).len()
}

#[test]
fn an_old_event_after_a_newer_one_is_found() {
    let invariant = &super::ORDERED;
    assert_eq!(found(invariant, &[change(5, "a", 1), change(5, "b", 2), change(6, "a", 3)]), 0);
    assert_eq!(found(invariant, &[change(6, "a", 1), change(5, "b", 2)]), 1);
    // Before the place where the watch begins (etcd-io/etcd#20221 is the same the other way).
    assert_eq!(found(invariant, &[change(4, "a", 1)]), 1);
}

#[test]
fn an_event_that_comes_twice_is_found() {
    let invariant = &super::UNIQUE;
    assert_eq!(found(invariant, &[change(5, "a", 1), change(5, "b", 2)]), 0);
    assert_eq!(found(invariant, &[change(5, "a", 1), change(5, "a", 1)]), 1);
}

#[test]
fn a_missed_event_is_found() {
    let invariant = &super::RELIABLE;
    let write = |revision, key: &str, value| Write { key: key.into(), value, revision };
    let evidence = |acknowledged: Vec<Write>, logs: Vec<WatchLog>| Evidence {
        writes: Writes { acknowledged, ..Writes::default() },
        watches: logs,
        ..Evidence::default()
    };
    let writes = || vec![write(4, "a", Some(9)), write(5, "a", Some(1)), write(7, "b", Some(2))];
    let end = WatchItem::Bookmark(8);
    let all = log(&[change(5, "a", 1), change(7, "b", 2), end.clone()]);
    assert!(violations(invariant, &evidence(writes(), vec![all.clone()])).is_empty());
    // Not complete so far: nothing is missing yet.
    let early = log(&[change(5, "a", 1)]);
    assert!(violations(invariant, &evidence(writes(), vec![early])).is_empty());
    let missed = log(&[change(5, "a", 1), end.clone()]);
    assert_eq!(violations(invariant, &evidence(writes(), vec![missed.clone()])).len(), 1);
    // Nobody was told about the write, but another watcher saw it.
    assert_eq!(violations(invariant, &evidence(vec![], vec![all.clone(), missed])).len(), 1);
    let elsewhere = WatchLog { prefix: "z".into(), ..log(std::slice::from_ref(&end)) };
    assert!(violations(invariant, &evidence(writes(), vec![all.clone(), elsewhere])).is_empty());
    let wrong = log(&[change(5, "a", 3), change(7, "b", 2), end]);
    assert_eq!(violations(invariant, &evidence(writes(), vec![all, wrong])).len(), 1);
}

#[test]
fn a_split_revision_is_found() {
    let invariant = &super::ATOMIC;
    assert_eq!(found(invariant, &[change(5, "a", 1), change(5, "b", 2), change(6, "a", 3)]), 0);
    let between = [change(5, "a", 1), change(6, "a", 3), change(5, "b", 2)];
    assert_eq!(found(invariant, &between), 1);
    let bookmark = [change(5, "a", 1), WatchItem::Bookmark(4), change(5, "b", 2)];
    assert_eq!(found(invariant, &bookmark), 1);
    let broken = [change(5, "a", 1), WatchItem::Resumed(4), change(5, "b", 2)];
    assert_eq!(found(invariant, &broken), 0);
}

#[test]
fn going_back_in_time_after_a_break_is_found() {
    let invariant = &super::RESUMABLE;
    let resumed = |item| [change(5, "a", 1), WatchItem::Resumed(5), item];
    assert_eq!(found(invariant, &resumed(change(6, "a", 2))), 0);
    assert_eq!(found(invariant, &resumed(change(5, "b", 2))), 1);
    assert_eq!(found(invariant, &resumed(WatchItem::Bookmark(3))), 1);
}

#[test]
fn a_bookmark_ahead_of_events_is_found() {
    let invariant = &super::BOOKMARKS;
    assert_eq!(found(invariant, &[WatchItem::Bookmark(5), change(6, "a", 1)]), 0);
    assert_eq!(found(invariant, &[WatchItem::Bookmark(6), change(6, "a", 1)]), 1);
}

#[test]
fn a_wrong_previous_value_is_found() {
    let invariant = &super::PREVIOUS;
    let after = |revision, value, previous| WatchItem::Change {
        revision,
        key: "a".into(),
        value,
        previous: Some(previous),
    };
    let first = after(5, Some(1), Some(77));
    let delete = after(6, None, Some(1));
    assert_eq!(found(invariant, &[first.clone(), delete.clone(), after(7, Some(2), None)]), 0);
    assert_eq!(found(invariant, &[first.clone(), after(6, Some(2), Some(5))]), 1);
    assert_eq!(found(invariant, &[first.clone(), delete, after(7, Some(2), Some(1))]), 1);
    let compacted = |revision, previous| {
        let watches = vec![log(&[first.clone(), after(6, Some(2), previous)])];
        let compactions = vec![Compaction { sent: 0, acknowledged: None, revision }];
        violations(invariant, &Evidence { watches, compactions, ..Evidence::default() }).len()
    };
    assert_eq!([compacted(6, None), compacted(5, None), compacted(6, Some(5))], [0, 1, 1]);
}
