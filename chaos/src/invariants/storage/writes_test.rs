use super::*;
use crate::evidence::{WatchItem, WatchLog, Writes};
use crate::invariants::violations;

fn write(key: &str, value: impl Into<Option<u64>>, revision: u64) -> Write {
    Write { key: key.into(), value: value.into(), revision }
}

fn evidence(acknowledged: Vec<Write>, unknown: Vec<Write>, kept: &[(&str, u64, u64)]) -> Evidence {
    let kept = kept.iter().map(|(key, value, revision)| ((*key).into(), (*value, *revision)));
    let writes = Writes { acknowledged, unknown, kept: Some(kept.collect()), ..Writes::default() };
    Evidence { writes, ..Evidence::default() }
}

#[test]
fn what_is_there_or_replaced_is_fine() {
    let good = evidence(
        vec![write("a", 1, 5), write("a", 2, 6), write("b", 3, 7), write("c", 4, 8)],
        vec![write("b", 9, 0), write("c", None, 0)],
        &[("a", 2, 6), ("b", 9, 12)],
    );
    assert!(violations(&ACKNOWLEDGED, &good).is_empty());
    let deleted = evidence(vec![write("a", 1, 5), write("a", None, 6)], vec![], &[]);
    assert!(violations(&ACKNOWLEDGED, &deleted).is_empty());
}

#[test]
fn what_is_gone_or_older_or_elsewhere_is_found() {
    let acknowledged = || vec![write("a", 1, 5), write("a", 2, 6)];
    for kept in [&[][..], &[("a", 1, 5)], &[("a", 2, 7)], &[("a", 7, 9)]] {
        let bad = evidence(acknowledged(), vec![], kept);
        assert_eq!(violations(&ACKNOWLEDGED, &bad).len(), 1, "{kept:?}");
    }
    // A deletion that was acknowledged, and the value is back.
    let bad = evidence(vec![write("a", 1, 5), write("a", None, 6)], vec![], &[("a", 1, 5)]);
    assert_eq!(violations(&ACKNOWLEDGED, &bad).len(), 1);
}

fn refused(watched: u64, kept: u64) -> Evidence {
    let write = Write { key: "a".into(), value: Some(7), revision: 0 };
    let kept = [("a".to_owned(), (kept, 5))].into_iter().collect();
    let item =
        WatchItem::Change { revision: 4, key: "a".into(), value: Some(watched), previous: None };
    Evidence {
        writes: Writes { refused: vec![write], kept: Some(kept), ..Writes::default() },
        watches: vec![WatchLog { items: vec![item], ..WatchLog::default() }],
        ..Evidence::default()
    }
}

#[test]
fn a_refused_value_that_shows_up_is_found() {
    assert!(violations(&REJECTED, &refused(1, 1)).is_empty());
    assert_eq!(violations(&REJECTED, &refused(7, 1)).len(), 1);
    assert_eq!(violations(&REJECTED, &refused(1, 7)).len(), 1);
}
