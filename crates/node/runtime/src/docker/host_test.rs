use super::*;

#[test]
fn detects_features_from_engine_and_kernel() {
    let system = |kernel: &str| SystemInfo {
        kernel_version: Some(kernel.into()),
        cgroup_driver: Some(SystemInfoCgroupDriverEnum::SYSTEMD),
        security_options: Some(vec!["name=seccomp,profile=builtin".into(), "name=apparmor".into()]),
        ..Default::default()
    };
    let info = describe(&system("6.1.0-9-amd64"), (1, 52), true);
    assert!(info.apparmor && !info.selinux && info.systemd_cgroups && info.recursive_read_only);
    assert!(!describe(&system("6.1.0"), (1, 41), true).recursive_read_only);
    assert!(!describe(&system("5.4.0"), (1, 52), true).recursive_read_only);
}

#[test]
fn raising_limits_needs_capability_in_initial_userns() {
    let (all, identity) = ("CapEff:\t000001ffffffffff\n", "   0   0 4294967295\n");
    assert!(can_raise_limits(all, identity));
    assert!(!can_raise_limits("CapEff:\t000001fffeffffff\n", identity));
    assert!(!can_raise_limits(all, "0 1000 1\n"));
}

#[tokio::test]
async fn only_loopback_tcp_engine_is_local() {
    for (address, local) in
        [("tcp://127.0.0.1:2375", true), ("tcp://[::1]:2375", true), ("tcp://other:2375", false)]
    {
        assert_eq!(engine_pid(address).await.is_some(), local, "{address}");
    }
}

#[test]
fn missing_controllers_are_reported_with_a_remedy() {
    let system =
        SystemInfo { memory_limit: Some(false), pids_limit: Some(true), ..Default::default() };
    let info = describe(&system, (1, 52), true);
    assert_eq!(info.missing_controllers, ["memory"]);
    assert!(info.unenforced_limits().is_some_and(|text| text.contains("cgroup_enable=memory")));
    assert_eq!(describe(&SystemInfo::default(), (1, 52), true).unenforced_limits(), None);
}
