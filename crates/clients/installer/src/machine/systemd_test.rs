use super::*;

#[test]
fn only_new_restarts_count() {
    let mut watch = RestartWatch::new(Unit::Master);
    let failed = [40, 41, 0, 1, 2].map(|restarts| watch.has_failed(restarts));
    assert_eq!(failed, [false, false, false, false, true]);
}

#[test]
fn the_journal_is_reduced_to_its_errors() {
    let journal = "Starting\nerror: no key\nFailed\n".repeat(3);
    assert_eq!(last_errors(&journal), ["error: no key"]);
    assert_eq!(last_errors("a\nb\nc\nd\n"), ["b", "c", "d"]);
}
