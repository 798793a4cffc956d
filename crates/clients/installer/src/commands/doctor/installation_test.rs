use std::fs;

use super::*;
use crate::machine::SETTINGS_FILE;

#[test]
fn the_settings_say_what_runs_here() {
    let dir = tempfile::tempdir().unwrap();
    let load = || Installed::load(dir.path(), dir.path(), false).unwrap();
    assert!(load().is_none());
    let text = "# comment\nADDRESS=\"192.0.2.1\"\nMASTERS=\"https://a:7001,https://b:7001\"\n\
                MASTER_OPTIONS=\"--pod-cidr=10.1.0.0/16 --join --pod-cidr 10.2.0.0/16\"\n\
                AGENT_OPTIONS=\"--docker /run/other.sock\"\n";
    fs::write(dir.path().join(SETTINGS_FILE), text).unwrap();
    let installed = load().unwrap();
    assert_eq!(docker(&installed.settings), "unix:///run/other.sock");
    let node = plan(&installed, None);
    assert!(node.agent && !node.master && node.cidrs.is_empty(), "{node:?}");
    assert_eq!(node.masters, ["https://a:7001", "https://b:7001"]);

    let agent = installed.machine.data_dir(Unit::Agent);
    fs::create_dir_all(&agent).unwrap();
    fs::write(agent.join("masters"), "https://c:7001\n").unwrap();
    assert_eq!(plan(&installed, None).masters, ["https://c:7001"]);
    fs::remove_dir_all(agent).unwrap();

    fs::create_dir(dir.path().join("pki")).unwrap();
    fs::write(dir.path().join("pki/master.crt"), "").unwrap();
    let master = plan(&load().unwrap(), Some(&ClusterFile::default()));
    assert!(master.master && !master.agent, "{master:?}");
    let cidrs: Vec<_> = master.cidrs.iter().map(ToString::to_string).collect();
    assert_eq!(cidrs, ["10.2.0.0/16", "10.208.0.0/16"]);
}
