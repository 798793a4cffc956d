use serde_json::json;

use super::*;

#[test]
fn bind_mounts_keep_colons_and_options() {
    let plain = Bind::of_path("/d/a:b".into(), "data", true);
    let slave = Bind { propagation: Propagation::HostToContainer, ..plain.clone() };
    let recursive = Bind { recursive_read_only: true, ..plain.clone() };
    let binds = [plain, slave, recursive];
    let old = convert(&binds, &HostInfo::default()).structured;
    assert_eq!(old[2], old[0], "an engine without recursive mounts is not asked for one");
    let host = HostInfo { recursive_read_only: true, ..HostInfo::default() };
    let mounts = convert(&binds, &host).structured;
    let mounts = serde_json::to_value(mounts).unwrap();
    let expected = json!({
        "Type": "bind", "Source": "/d/a:b", "Target": "/data", "ReadOnly": true,
        "BindOptions": {"ReadOnlyNonRecursive": true},
    });
    assert_eq!(mounts[0], expected);
    assert_eq!(mounts[1]["BindOptions"]["Propagation"], "rslave");
    assert_eq!(mounts[2]["BindOptions"], json!({"ReadOnlyForceRecursive": true}));
}

#[test]
fn relabels_only_agent_owned_files() {
    let own = Bind::of_path("/d/v".into(), "/v", true);
    let binds = [own, Bind { relabel: false, ..Bind::of_path("/etc".into(), "/host", false) }];
    let mounts = convert(&binds, &HostInfo { selinux: true, ..HostInfo::default() });
    assert_eq!(mounts.relabelled, ["/d/v:/v:ro,z"]);
    assert_eq!(mounts.structured[0].source.as_deref(), Some("/etc"));
    assert!(convert(&binds, &HostInfo::default()).relabelled.is_empty());
}

#[test]
fn volume_is_populated_only_on_request() {
    for populate in [false, true] {
        let source = MountSource::Volume { name: "pvc-1".into(), folder: "/d/pvc-1".into() };
        let bind = Bind { source, populate, ..Bind::of_path("/d".into(), "/data", false) };
        let mounts = convert(&[bind], &HostInfo::default()).structured;
        assert_eq!(mounts[0].volume_options.as_ref().unwrap().no_copy, Some(!populate));
    }
}
