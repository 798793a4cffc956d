use super::*;

fn identity(cluster: &str, name: &str) -> Identity {
    // The format of cluster version 1.
    let json =
        serde_json::json!({"cluster_id": cluster, "member_id": 2, "name": name, "instance": 5});
    serde_json::from_value(json).unwrap()
}

#[test]
fn rejects_directory_of_other_cluster_or_member() {
    let dir = tempfile::tempdir().unwrap();
    assert!(identity("c1", "m2").claim(dir.path()).unwrap().1, "new");
    let again = Identity { member_id: 3, ..identity("c1", "m2") };
    let (found, new) = again.claim(dir.path()).unwrap();
    assert_eq!((found.member_id, new), (2, false), "the id on disk wins");

    let error = identity("c2", "m2").claim(dir.path()).unwrap_err();
    assert!(matches!(error, RaftStoreError::OtherCluster { .. }), "{error}");
    assert!(error.to_string().contains("\"c1\""), "{error}");
    let error = identity("c1", "m3").claim(dir.path()).unwrap_err();
    assert!(matches!(error, RaftStoreError::OtherMember { .. }), "{error}");
}

#[test]
fn log_without_identity_is_corruption() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("log")).unwrap();
    let error = identity("c1", "m2").claim(dir.path()).unwrap_err();
    assert!(matches!(error, RaftStoreError::Damaged { .. }), "{error}");
}

#[test]
fn directory_lock_is_exclusive() {
    let dir = tempfile::tempdir().unwrap();
    let lock = DirectoryLock::acquire(dir.path()).unwrap();
    let error = DirectoryLock::acquire(dir.path()).unwrap_err();
    assert!(error.to_string().contains(&std::process::id().to_string()), "{error}");
    drop(lock);
    DirectoryLock::acquire(dir.path()).unwrap();
}

#[test]
fn newer_directory_is_refused_unmodified() {
    assert_eq!(identity("c1", "m2").version, 1);
    let dir = tempfile::tempdir().unwrap();
    let newer = format!(r#"{{"version": {}, "layout": "another"}}"#, NEWEST_VERSION + 1);
    std::fs::write(dir.path().join("identity.json"), newer).unwrap();
    let error = DirectoryLock::acquire(dir.path()).unwrap_err();
    assert!(error.to_string().contains("use a newer release"), "{error}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn copy_repairs_any_flipped_bit() {
    let dir = tempfile::tempdir().unwrap();
    let (own, _) = identity("c1", "m2").claim(dir.path()).unwrap();
    let whole = std::fs::read(dir.path().join(FILE)).unwrap();
    for bit in 0..whole.len() * 8 {
        let mut bytes = whole.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        std::fs::write(dir.path().join(FILE), bytes).unwrap();
        assert_eq!(Identity::read(dir.path()).unwrap().as_ref(), Some(&own), "bit {bit}");
    }
    own.claim(dir.path()).unwrap();
    assert_eq!(std::fs::read(dir.path().join(FILE)).unwrap(), whole);
}

#[test]
fn file_of_an_older_release_overrides_the_copy() {
    let dir = tempfile::tempdir().unwrap();
    let (own, _) = identity("c1", "m2").claim(dir.path()).unwrap();
    let rewritten = Identity { member_id: 1, ..own };
    std::fs::write(dir.path().join(FILE), serde_json::to_vec(&rewritten).unwrap()).unwrap();
    assert_eq!(Identity::read(dir.path()).unwrap(), Some(rewritten));
    assert_eq!(Identity::damage(dir.path()), None);
}
