use std::os::unix::fs::symlink;

use super::*;

#[test]
fn copy_follows_no_symlink() {
    let scratch = tempfile::tempdir().unwrap();
    let at = |name: &str| scratch.path().join(name);
    for name in ["from/base", "to", "outside"] {
        fs::create_dir_all(at(name)).unwrap();
        fs::write(at(name).join("rows"), name).unwrap();
    }
    symlink(at("outside"), at("to/base")).unwrap();
    symlink(at("outside"), at("from/link")).unwrap();
    let [from, to] = ["from", "to"].map(|name| Directory::open(&at(name)).unwrap());
    assert!(Directory::open(&at("to")).is_err() && Directory::open(&at("to/rows")).is_err());
    fs::rename(at("to"), at("moved")).unwrap();
    symlink(at("outside"), at("to")).unwrap();

    let source_mark = mark::renew(&from.path()).unwrap();
    assert_ne!(to.fill_from(&from).unwrap(), source_mark);
    assert_eq!(fs::read_to_string(at("moved/base/rows")).unwrap(), "from/base");
    assert_eq!(fs::read_to_string(at("outside/rows")).unwrap(), "outside");
    assert!(at("moved/link").is_symlink() && !at("moved/rows").exists());
}

#[test]
fn journal_keeps_its_stage() {
    let scratch = tempfile::tempdir().unwrap();
    let file = Journal::file(scratch.path(), "/srv/db");
    for mark in [None, Some("m".to_owned())] {
        let journal = Journal { volume: "v".into(), inode: "i".into(), mark };
        journal.write(&file).unwrap();
        assert_eq!(Journal::read(&file).unwrap(), Some(journal));
    }
    Journal::remove(&file).unwrap();
    assert_eq!(Journal::read(&file).unwrap(), None);
}
