use super::*;

#[test]
fn the_settings_say_what_runs_here() {
    let dir = tempfile::tempdir().unwrap();
    assert!(Installation::load(dir.path()).unwrap().is_none());
    let text = "# comment\nADDRESS=\"192.0.2.1\"\nMASTERS=\"https://a:7001,https://b:7001\"\n\
                MASTER_OPTIONS=\"--pod-cidr=10.1.0.0/16 --join --pod-cidr 10.2.0.0/16\"\n\
                AGENT_OPTIONS=\"--docker /run/other.sock\"\n";
    fs::write(dir.path().join(SETTINGS_FILE), text).unwrap();
    let installation = Installation::load(dir.path()).unwrap().unwrap();
    assert_eq!(installation.docker(), "unix:///run/other.sock");
    let node = installation.plan(PathBuf::new(), None);
    assert!(node.agent && !node.master && node.cidrs.is_empty(), "{node:?}");
    assert_eq!(node.masters, ["https://a:7001", "https://b:7001"]);

    fs::create_dir(dir.path().join("pki")).unwrap();
    fs::write(dir.path().join("pki/master.crt"), "").unwrap();
    let master = installation.plan(PathBuf::new(), Some(&ClusterFile::default()));
    assert!(master.master && !master.agent, "{master:?}");
    let cidrs: Vec<_> = master.cidrs.iter().map(ToString::to_string).collect();
    assert_eq!(cidrs, ["10.2.0.0/16", "10.208.0.0/16"]);
}
