use super::*;

fn directory() -> (tempfile::TempDir, ClusterFile) {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("pki")).unwrap();
    fs::write(dir.path().join(ClusterFile::FILE_NAME), r#"{"masters": []}"#).unwrap();
    let file = ClusterFile::load(dir.path()).unwrap();
    (dir, file)
}

#[test]
fn each_directory_has_its_own_ports() {
    let of = |path: &str| candidates(&ClusterFile { path: path.into(), ..ClusterFile::default() });
    let ports = of("/home/alice/production");
    assert_eq!(ports, of("/home/alice/production"));
    assert_ne!(ports, of("/home/alice/staging"));
    assert_ne!(ports, of("/home/bob/production"));
}

#[tokio::test]
async fn a_taken_port_is_reported_and_a_new_kubeconfig_avoids_it() {
    let (_dir, file) = directory();
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
    let other = candidates(&file).into_iter().find_map(bind).unwrap();
    let port = other.local_addr().unwrap().port();
    std::thread::spawn(move || other.incoming().for_each(drop));

    assert_ne!(OnDemandProxy::prepare(&file, None).await.unwrap().port, port);
    let error = OnDemandProxy::prepare(&file, Some(port)).await.unwrap_err().to_string();
    assert!(error.contains("--failover-port"), "{error}");
    let error = OnDemandProxy { file: &file, port }.ensure_running().await.unwrap_err().to_string();
    assert!(error.contains("is taken") && error.contains("kubeconfig --failover"), "{error}");
}

#[tokio::test]
async fn a_replaced_directory_needs_a_new_kubeconfig() {
    let (_dir, file) = directory();
    let error = OnDemandProxy { file: &file, port: 0 }.ensure_running().await.unwrap_err();
    assert!(error.to_string().contains("has been replaced"), "{error}");
}
