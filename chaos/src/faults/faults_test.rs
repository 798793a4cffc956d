use super::*;

#[test]
fn a_process_that_two_faults_hit_is_started_once() {
    let name = || "m1".to_owned();
    let heals = [
        Heal::Start("m2".into()),
        Heal::Start(name()),
        Heal::Disk(name()),
        Heal::StartIfExited(name()),
        Heal::StartAfterCrash(name()),
        Heal::StartIfExited("m3".into()),
    ];
    assert_eq!(starts(&heals), BTreeMap::from([("m1", true), ("m2", true), ("m3", false)]));
}

#[test]
fn what_was_replaced_meanwhile_is_not_mended() {
    let processes = ["m1", "m2-17", "node-1"].map(str::to_owned);
    let gone = || "m2-16".to_owned();
    for heal in [
        Heal::Disk(gone()),
        Heal::Replace(gone()),
        Heal::Start(gone()),
        Heal::StartAfterCrash(gone()),
        Heal::StartIfExited(gone()),
        Heal::Clock(gone()),
    ] {
        assert!(!heal.concerns(&processes), "{heal:?}");
    }
    for heal in [
        Heal::StartAfterCrash("m2-17".into()),
        Heal::Plug("node-1".into()),
        // The slot's link stays, whoever is in it; and hollow nodes are no processes.
        Heal::Link(gone(), "m1".into()),
        Heal::Uncordon("hollow-3".into()),
    ] {
        assert!(heal.concerns(&processes), "{heal:?}");
    }
}
