use std::os::unix::fs::symlink;

use super::*;

fn entries(folder: &Path) -> usize {
    fs::read_dir(folder).unwrap().count()
}

#[test]
fn rejects_paths_that_escape_volume() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let root = folder.path().join("v");
    fs::create_dir(&root).unwrap();
    symlink(other.path(), root.join("out")).unwrap();
    symlink(other.path().join("none"), root.join("lost")).unwrap();
    for path in ["out", "out/new", "lost", "lost/new", "../x", "a/../../x", "/x"] {
        assert!(make(&root, Path::new(path)).is_err(), "{path}");
    }
    assert_eq!(entries(other.path()), 0);
    assert_eq!(entries(folder.path()), 1);
    fs::write(other.path().join("file"), "x").unwrap();
    assert!(find(&root, Path::new("out/file")).is_err());
}

#[test]
fn follows_internal_symlinks_and_inherits_mode() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().canonicalize().unwrap();
    fs::set_permissions(&root, Permissions::from_mode(0o1777)).unwrap();
    fs::create_dir(root.join("first")).unwrap();
    symlink("first", root.join("current")).unwrap();
    let path = Path::new("current/a/b");
    assert_eq!(find(&root, path).unwrap(), root.join("first/a/b"));
    assert!(!root.join("first/a").exists());
    let made = make(&root, path).unwrap();
    assert_eq!(made, root.join("first/a/b"));
    for made in [made.parent().unwrap(), &made] {
        assert_eq!(fs::metadata(made).unwrap().mode() & 0o1777, 0o1777, "any user may write");
    }
    fs::write(made.join("file"), "x").unwrap();
    assert_eq!(make(&root, &path.join("file")).unwrap(), made.join("file"), "it is there");
}

#[test]
fn removes_very_deep_tree() {
    // Use a tmpfs if possible: some disks are slow to create this many directories.
    let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let (tree, next) = (folder.path().join("tree"), folder.path().join("next"));
    fs::create_dir(&tree).unwrap();
    fs::write(tree.join("file"), "x").unwrap();
    for _ in 0..20_000 {
        fs::create_dir(&next).unwrap();
        fs::rename(&tree, next.join("d")).unwrap();
        fs::rename(&next, &tree).unwrap();
    }
    let other = folder.path().join("other");
    fs::create_dir(&other).unwrap();
    fs::write(other.join("file"), "x").unwrap();
    symlink(&other, tree.join("link")).unwrap();
    fs::create_dir_all(tree.join("beside/it")).unwrap();
    remove(&tree).unwrap();
    assert_eq!(entries(folder.path()), 1);
    assert!(other.join("file").exists(), "a link leads nowhere");
    symlink(&other, &tree).unwrap();
    remove(&tree).unwrap();
    assert!(other.join("file").exists());
    remove(&tree).expect("it is gone already");
}
