use super::*;

#[test]
fn lock_excludes_second_agent() {
    let folder = tempfile::tempdir().unwrap();
    let first = DataDir::open(folder.path()).unwrap();
    let error = DataDir::open(folder.path()).err().unwrap().to_string();
    assert!(error.contains("another agent is using it"), "{error}");
    drop(first);
    DataDir::open(folder.path()).unwrap();
}

#[test]
fn rejects_other_node_or_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let directory = DataDir::open(folder.path()).unwrap();
    assert_eq!(directory.cluster("n1", None).unwrap(), None);
    directory.claim("n1", "c1").unwrap();
    assert_eq!(directory.cluster("n1", Some("c1")).unwrap().as_deref(), Some("c1"));
    let error = directory.cluster("n2", None).err().unwrap().to_string();
    assert!(error.contains("belongs to node \"n1\""), "{error}");
    let error = directory.cluster("n1", Some("c2")).err().unwrap().to_string();
    assert!(error.contains("belongs to cluster c1"), "{error}");
}

#[test]
fn master_urls_round_trip() {
    let folder = tempfile::tempdir().unwrap();
    assert!(known_masters(folder.path()).is_empty());
    let urls = ["https://m1:7001", "https://m4:7001"].map(str::to_owned);
    save_masters(folder.path(), &urls).unwrap();
    assert_eq!(known_masters(folder.path()), urls);
}

#[test]
fn incarnation_increases_despite_clock_rollback() {
    let folder = tempfile::tempdir().unwrap();
    let data = DataDir::open(folder.path()).unwrap();
    assert_eq!(data.incarnation(1_000).unwrap(), 1_000);
    assert_eq!(data.incarnation(2_000).unwrap(), 2_000);
    assert_eq!(data.incarnation(500).unwrap(), 2_001, "the clock was turned back");
    assert_eq!(data.incarnation(500).unwrap(), 2_002);
}

#[test]
fn pod_dir_and_assignments_are_private() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("made").join("before");
    fs::create_dir_all(&path).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    let data = DataDir::open(&path).unwrap();
    assert_eq!(mode(&data.path().join("pods")), 0o700);
    assert_eq!(mode(data.path()), 0o755, "it may be there for others too");
    let file = path.join("assignments.json");
    for leftover in [path.join("assignments.new"), file.clone()] {
        fs::write(&leftover, "old").unwrap();
        fs::set_permissions(&leftover, Permissions::from_mode(0o644)).unwrap();
    }
    quorate_assignments::Assignments::default().save(&file).unwrap();
    assert_eq!(mode(&file), 0o600);
    assert!(fs::read_to_string(&file).unwrap().contains("objects"));
}

#[test]
fn upgrades_old_format_and_rejects_newer() {
    let old = tempfile::tempdir().unwrap();
    fs::write(old.path().join("identity.json"), r#"{"cluster_id":"c1","node_name":"n1"}"#).unwrap();
    let opened = DataDir::open(old.path()).unwrap();
    assert_eq!(opened.cluster("n1", None).unwrap().as_deref(), Some("c1"));
    assert_eq!(fs::read_to_string(old.path().join("format")).unwrap(), "2\n");

    let new = tempfile::tempdir().unwrap();
    fs::write(new.path().join("format"), "3\n").unwrap();
    let error = DataDir::open(new.path()).err().unwrap().to_string();
    assert!(error.contains("version 3") && error.contains("1 to 2"), "{error}");
    assert_eq!(fs::read_dir(new.path()).unwrap().count(), 1, "something was written");
}
