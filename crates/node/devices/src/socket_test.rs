use super::*;

#[tokio::test]
async fn binding_removes_only_sockets() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("long".repeat(30)).join(DIRECTORY);
    let (claim, listener) = Claim::bind(&directory).await.unwrap();
    assert!(claim.is_intact());
    drop((claim, listener));
    let open = File::open(&directory).unwrap();
    let _plugin = UnixListener::bind(short_path(&open, "plugin.sock")).unwrap();
    fs::write(directory.join("state"), "").unwrap();
    let (claim, _listener) = Claim::bind(&directory).await.unwrap();
    assert!(!directory.join("plugin.sock").exists() && directory.join("state").exists());
    fs::remove_file(directory.join(NAME)).unwrap();
    assert!(!claim.is_intact());
}

#[tokio::test]
async fn a_served_directory_is_left_alone() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join(DIRECTORY);
    let (claim, listener) = Claim::bind(&directory).await.unwrap();
    assert!(matches!(Claim::bind(&directory).await, Err(SocketError::Taken)));
    // A kubelet listens without the lock.
    drop(claim);
    assert!(matches!(Claim::bind(&directory).await, Err(SocketError::Taken)));
    clean_up(root.path());
    // It restarts.
    drop(listener);
    fs::write(directory.join(KUBELET_CHECKPOINT), "").unwrap();
    assert!(matches!(Claim::bind(&directory).await, Err(SocketError::Kubelet(_))));
    clean_up(root.path());
    assert!(directory.join(NAME).exists());
    fs::remove_file(directory.join(KUBELET_CHECKPOINT)).unwrap();
    clean_up(root.path());
    assert!(!directory.exists());
}
