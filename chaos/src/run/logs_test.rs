use super::*;

#[test]
fn decisions_and_panics_are_read_and_other_lines_are_not() {
    let dir = tempfile::tempdir().expect("a folder");
    let home = dir.path().join("m1");
    std::fs::create_dir(&home).expect("a folder");
    let log = "2026-11-24T06:00:00.000000Z  INFO quorate: master started\n\
               2026-11-24T06:00:01.000000Z DEBUG quorate_raftstore::fence: leader work \
               decided_in=3 committed_in=4 index=17 effective=false\n\
               2026-11-24T06:00:01.000000Z DEBUG quorate_raftstore::fence: leader work decided_in=3\n\
               \n\
               thread 'work' (812) panicked at crates/api/src/gate.rs:7:9:\n\
               attempt to subtract with overflow\n\
               note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\n\
               2026-11-24T06:00:02.000000Z  INFO quorate: going on\n";
    std::fs::write(home.join("log"), log).expect("written");
    let mut evidence = Evidence::default();
    read(dir.path(), &mut evidence);
    let expected = FencedWrite {
        master: "m1".into(),
        decided_in: 3,
        committed_in: 4,
        index: 17,
        effective: false,
    };
    assert_eq!(evidence.fenced, [expected]);
    let panic = "thread 'work' (812) panicked at crates/api/src/gate.rs:7:9: \
                 attempt to subtract with overflow";
    assert_eq!(evidence.panics, [Panics { process: "m1".into(), messages: vec![panic.into()] }]);
}
