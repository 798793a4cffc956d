use super::*;

#[test]
fn equal_masters_take_turns() {
    let hints = Hints::new(3);
    hints.record(1, &MetadataMap::new());
    assert_eq!((hints.order(4), hints.next(1)), (vec![1, 2, 0], 1));
}

#[test]
fn low_priority_is_the_last_resort() {
    let (hints, mut headers) = (Hints::new(3), MetadataMap::new());
    headers.insert(PRIORITY_GAP, "50".parse().unwrap());
    hints.record(1, &headers);
    assert_eq!(hints.order(0), [0, 2, 1]);
    assert_eq!(hints.next(1), 0);
    assert_eq!(hints.next(1), 1, "the others have just been tried");
}
