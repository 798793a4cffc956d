use quorate_client::{EndpointEntry, MasterEntry};

use super::*;

#[test]
fn contexts_are_the_endpoint_and_every_master() {
    let master = |n: u16| MasterEntry {
        name: format!("m{n}"),
        url: format!("http://127.0.0.1:{}", 7000 + n),
        ..MasterEntry::default()
    };
    let mut file = ClusterFile { masters: vec![master(1), master(2)], ..ClusterFile::default() };
    let config = of(&file, None).unwrap();
    assert_eq!(config["clusters"][0]["cluster"]["server"], "http://127.0.0.1:7001");
    file.endpoint =
        Some(EndpointEntry { url: "http://127.0.0.1:7000".into(), ..Default::default() });
    let config = of(&file, None).unwrap();
    assert_eq!(config["current-context"], "quorate");
    assert_eq!(config["clusters"][0]["cluster"]["server"], "http://127.0.0.1:7000");
    assert_eq!(config["contexts"][2]["name"], "quorate-m2");
    let config = of(&file, Some("https://elsewhere:6443")).unwrap();
    assert_eq!(config["clusters"][0]["cluster"]["server"], "https://elsewhere:6443");
    assert!(of(&ClusterFile::default(), None).is_err());
}

#[test]
fn rewriting_the_kubeconfig_of_a_user_keeps_its_server() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = r#"{"masters": [{"name": "m1", "url": "http://127.0.0.1:7001"}]}"#;
    std::fs::write(dir.path().join(ClusterFile::FILE_NAME), cluster).unwrap();
    let server = "http://127.0.0.9:7001";
    let config = of(&ClusterFile::load(dir.path()).unwrap(), Some(server)).unwrap();
    std::fs::write(dir.path().join(KUBECONFIG), config.to_string()).unwrap();
    write(dir.path()).unwrap();
    assert_eq!(read(dir.path()).unwrap().servers(), [server]);
}

#[test]
fn the_rust_client_bypasses_the_failover_proxy() {
    let (master, balancer) = ("http://127.0.0.1:7001", "http://127.0.0.1:7000");
    let file = ClusterFile {
        masters: vec![MasterEntry { url: master.into(), ..MasterEntry::default() }],
        endpoint: Some(EndpointEntry { url: balancer.into(), fallback: true, pid: None }),
        ..ClusterFile::default()
    };
    let config = with_failover(&file, ([127, 0, 0, 1], 7100).into()).unwrap();
    assert_eq!(config["clusters"][0]["cluster"]["server"], "http://127.0.0.1:7100");
    let written = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(written.path(), print::to_yaml(&config).unwrap()).unwrap();
    let read = Config::from_kubeconfig_files(&[written.path()], None).unwrap();
    assert_eq!(read.servers(), [master, balancer]);
}
