use super::*;

#[test]
fn filesystem_reports_size_or_fails_on_missing_path() {
    let dir = tempfile::tempdir().unwrap();
    let found = filesystem(dir.path()).unwrap();
    assert!(found.capacity > 0 && found.used + found.available <= found.capacity, "{found:?}");
    assert!(filesystem(&dir.path().join("missing")).is_err());
}

#[test]
fn tree_usage_dedups_hard_links_and_ignores_symlinks() {
    let dir = tempfile::tempdir().unwrap();
    let (tree, outside) = (dir.path().join("tree"), dir.path().join("outside"));
    fs::create_dir_all(tree.join("sub")).unwrap();
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), vec![1; 4 << 20]).unwrap();
    fs::write(tree.join("sub/file"), vec![1; 1 << 20]).unwrap();
    fs::hard_link(tree.join("sub/file"), tree.join("again")).unwrap();
    std::os::unix::fs::symlink(&outside, tree.join("link")).unwrap();
    let usage = tree_usage(&tree);
    assert!((1 << 20..2 << 20).contains(&usage.bytes), "{usage:?}");
    assert_eq!(usage.inodes, 4);
    assert_eq!(usage_since(&tree, Timestamp::MAX).inodes, 1, "only the root");
}

#[test]
fn deep_nesting_does_not_overflow_stack() {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let root = dir.path().join("v");
    let mut deepest = root.clone();
    for _ in 0..1900 {
        fs::create_dir(&deepest).unwrap();
        deepest.push("d");
    }
    fs::write(&deepest, vec![1; 1 << 20]).unwrap();
    let measure = move || tree_usage(&root);
    let thread = std::thread::Builder::new().stack_size(128 << 10).spawn(measure).unwrap();
    assert!(thread.join().unwrap().bytes >= 1 << 20);
    fs::remove_file(&deepest).unwrap();
    for directory in deepest.ancestors().skip(1).take(1900) {
        fs::remove_dir(directory).unwrap();
    }
}

#[test]
fn log_size_includes_rotated_files() {
    let dir = tempfile::tempdir().unwrap();
    for (name, bytes) in [("c.log", 1), ("c.log.1", 20), ("c.log.2", 300), ("other.log", 4000)] {
        fs::write(dir.path().join(name), vec![1; bytes]).unwrap();
    }
    assert_eq!(log_bytes(&dir.path().join("c.log")), 321);
}

#[test]
fn counts_overlong_paths_and_skips_excluded_dirs() {
    let dir = tempfile::tempdir().unwrap();
    let (tree, next) = (dir.path().join("tree"), dir.path().join("next"));
    fs::create_dir(&tree).unwrap();
    fs::write(tree.join("file"), vec![1; 1 << 20]).unwrap();
    for _ in 0..40 {
        fs::create_dir(&next).unwrap();
        fs::rename(&tree, next.join("d".repeat(200))).unwrap();
        fs::rename(&next, &tree).unwrap();
    }
    assert!(tree_usage(dir.path()).bytes >= 1 << 20);
    assert_eq!(usage_without(dir.path(), [tree.as_path()].into_iter()).inodes, 1);
    safe_path::remove(&tree).unwrap();
}
