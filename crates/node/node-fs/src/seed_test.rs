use std::os::unix::fs::MetadataExt as _;

use tar::EntryType::{self, Directory, Fifo, Link, Regular, Symlink};

use super::*;

fn archive(entries: &[(&str, EntryType)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, kind) in entries {
        let content = if kind.is_file() { "seed" } else { "" };
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(*kind);
        header.set_size(content.len() as u64);
        header.set_mode(0o4750);
        header.set_uid(1000);
        header.set_gid(1000);
        header.set_link_name("a").unwrap();
        builder.append_data(&mut header, path, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn install(entries: &[(&str, EntryType)], path: &Path) -> io::Result<bool> {
    Seed::parse(&archive(entries))?.install(path)
}

const ROOT: (&str, EntryType) = ("content", Directory);

#[test]
fn a_tree_arrives_without_what_a_crash_has_left() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("app/data");
    fs::create_dir_all(staging(&path).join("content/left")).unwrap();
    assert!(install(&[ROOT, ("content/a", Regular), ("content/b", Symlink)], &path).unwrap());
    assert_eq!(fs::read_to_string(path.join("b")).unwrap(), "seed");
    let file = fs::metadata(path.join("a")).unwrap();
    assert_eq!(file.mode() & 0o7777, 0o750);
    assert_eq!(file.uid(), if geteuid().is_root() { 1000 } else { geteuid().as_raw() });
    assert!(!path.join("left").exists() && !staging(&path).exists());
}

#[test]
fn nothing_is_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let (file, empty) = (dir.path().join("new/file"), dir.path().join("empty"));
    assert!(install(&[("content", Regular)], &file).unwrap());
    fs::write(&file, "data").unwrap();
    assert!(!install(&[("content", Regular)], &file).unwrap());
    assert_eq!(fs::read_to_string(file).unwrap(), "data");
    fs::create_dir(&empty).unwrap();
    assert!(!install(&[ROOT, ("content/a", Regular)], &empty).unwrap());
}

#[test]
fn a_failure_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let too_long = format!("content/{}", "x".repeat(300));
    for entries in [
        vec![],
        vec![("content", Symlink)],
        vec![ROOT, ("other", Regular)],
        vec![ROOT, ("content/b", Fifo)],
        vec![ROOT, ("content/b", Link)],
        vec![ROOT, ("content/b", Symlink), ("content/b/c", Regular)],
        vec![ROOT, ("content/b", Symlink), ("content/b", Directory)],
        vec![ROOT, ("content/a", Regular), (too_long.as_str(), Regular)],
    ] {
        assert!(install(&entries, &dir.path().join("data")).is_err(), "{entries:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "{entries:?}");
    }
}
