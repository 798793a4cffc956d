use super::*;

fn restore(root: &Path, changed: bool) -> Marker {
    write(&File::open(root).unwrap(), changed).unwrap();
    Marker::open(root).unwrap().unwrap()
}

#[test]
fn progress_survives_reopening() {
    let root = tempfile::tempdir().unwrap();
    let mut marker = restore(root.path(), true);
    assert!(Marker::open(root.path()).is_err_and(|e| e.kind() == ErrorKind::WouldBlock));
    assert!(marker.begin("a").unwrap());
    marker.set_running_on(Some("n1")).unwrap();
    marker.set_done("first").unwrap();
    marker.set_running_on(Some("n2")).unwrap();
    fs::write(root.path().join("half"), "loaded").unwrap();
    drop(marker);

    let mut marker = Marker::open(root.path()).unwrap().unwrap();
    assert_eq!(marker.running_on(), Some("n2"));
    assert!(marker.begin("a").unwrap() && marker.is_done("first") && !marker.is_done("second"));
    marker.remove().unwrap();
    assert!(!exists(root.path()).unwrap());
}

#[test]
fn backup_before_the_hook_stays_changed() {
    let root = tempfile::tempdir().unwrap();
    assert!(restore(root.path(), true).is_changed());
    assert!(restore(root.path(), false).is_changed());
    fs::write(root.path().join("rows"), "of an application").unwrap();
    assert!(!restore(root.path(), false).is_changed());
}

#[test]
fn symlink_is_not_a_marker() {
    let (root, other) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    std::os::unix::fs::symlink(other.path(), root.path().join(NAME)).unwrap();
    assert!(!exists(root.path()).unwrap());
    assert!(restore(root.path(), false).begin("a").unwrap());
    assert!(fs::read(other.path()).unwrap().is_empty());
}

#[test]
fn failed_hook_is_not_repeated_on_other_changes() {
    let root = tempfile::tempdir().unwrap();
    let mut marker = restore(root.path(), true);
    for attempt in ["half", "nearly all"] {
        assert!(marker.begin("a").unwrap());
        fs::write(root.path().join("rows"), attempt).unwrap();
        marker.set_failed().unwrap();
    }
    fs::write(root.path().join("rows"), "of an application").unwrap();
    assert!(!marker.begin("a").unwrap());
}

#[test]
fn interrupted_hook_is_not_repeated_on_unexplained_changes() {
    let root = tempfile::tempdir().unwrap();
    let mut marker = restore(root.path(), true);
    for writer in ["a", "b"] {
        assert!(marker.begin(writer).unwrap(), "nothing has changed yet");
        marker.set_running_on(Some("n1")).unwrap();
    }
    fs::write(root.path().join("rows"), "of the hook or of an application").unwrap();
    assert!(!marker.begin("c").unwrap());
    assert!(marker.begin("b").unwrap());
    marker.set_done("first").unwrap();
    assert!(marker.begin("d").unwrap());
    fs::write(root.path().join("rows"), "of an application").unwrap();
    assert!(!marker.begin("e").unwrap());
}
