//! A temporary directory stands in for the cgroup file system. A directory that has files cannot be
//! removed, like a cgroup that has processes.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::cgroups::cgroup::Mount;
use crate::{Amounts, Budget, NodeResources};

const MIB: i64 = 1 << 20;

fn v1() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for controller in ["cpu", "cpuacct", "memory", "pids", "freezer"] {
        fs::create_dir(dir.path().join(controller)).unwrap();
    }
    dir
}

fn v2() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("cgroup.controllers"), "cpu memory pids").unwrap();
    dir
}

fn settings(node: &str, memory_limit: i64) -> TreeSettings {
    let allocatable = Amounts { cpu_millis: 2000, ..Amounts::default() };
    let resources = NodeResources { capacity: allocatable, allocatable };
    let budget = Budget { node: resources, memory_limit, pids: Some(900), pod_pids: Some(100) };
    TreeSettings { cluster: "blue".into(), node: node.into(), budget }
}

fn open_with(dir: &Path, root: &str, driver: Driver, settings: &TreeSettings) -> PodCgroups {
    let root = Cgroup::new(Mount::at(dir), root);
    let tree = Tree::open(&root, driver, settings).unwrap();
    let cgroups = Cgroups { root, proc: dir.join("proc") };
    PodCgroups { cgroups, state: State::Enabled(Arc::new(tree)) }
}

fn open(dir: &TempDir, node: &str) -> PodCgroups {
    open_with(dir.path(), "", Driver::Cgroupfs, &settings(node, 512 * MIB))
}

fn pod(uid: &str, resources: Value) -> Pod {
    let spec = json!({"containers": [{"name": "c", "resources": resources}]});
    serde_json::from_value(json!({"metadata": {"uid": uid}, "spec": spec})).unwrap()
}

fn guaranteed(uid: &str, memory: &str) -> Pod {
    pod(uid, json!({"limits": {"cpu": "505m", "memory": memory}}))
}

fn burstable(uid: &str, cpu: &str) -> Pod {
    pod(uid, json!({"requests": {"cpu": cpu}}))
}

fn file(cgroup: &Cgroup, name: &str) -> PathBuf {
    cgroup.dir(name.split('.').next().unwrap()).join(name)
}

fn read<const N: usize>(cgroup: &Cgroup, names: [&str; N]) -> [String; N] {
    names.map(|name| fs::read_to_string(file(cgroup, name)).unwrap())
}

fn write(cgroup: &Cgroup, files: &[(&str, &str)]) {
    for (name, text) in files {
        fs::write(file(cgroup, name), text).unwrap();
    }
}

/// Simulates process exit by deleting all files below `dir`, which makes its directories removable.
fn end_processes(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { end_processes(&path) } else { fs::remove_file(path).unwrap() }
    }
}

#[tokio::test]
async fn v1_creates_qos_and_pod_cgroups() {
    let dir = v1();
    let cgroups = open(&dir, "n1");
    let top = cgroups.all_pods().unwrap();
    let names = ["cpu.shares", "cpu.cfs_quota_us", "memory.limit_in_bytes", "pids.max"];
    assert_eq!(read(&top, names), ["2048", "-1", "536870912", "900"]);
    for (pod, path) in [
        (guaranteed("a-1", "1Mi"), "poda-1"),
        (burstable("b", "250m"), "burstable/podb"),
        (burstable("c", "1"), "burstable/podc"),
        (pod("d", json!({})), "besteffort/podd"),
    ] {
        assert_eq!(cgroups.ensure(&pod).await.unwrap(), Some(format!("{}/{path}", top.path())));
    }
    assert_eq!(read(&cgroups.pod("a-1").unwrap(), names), ["517", "50500", "1048576", "100"]);
    assert_eq!(read(&top.child("besteffort"), ["cpu.shares"]), ["2"]);
    assert_eq!(read(&top.child("burstable"), ["cpu.shares"]), ["1280"]);

    let ended = cgroups.pod("c").unwrap();
    fs::create_dir_all(ended.dir("freezer").join("container")).unwrap();
    end_processes(&ended.dir("memory"));
    cgroups.remove("c").await;
    assert!(!ended.exists() && !ended.dir("freezer").exists() && cgroups.pod("c").is_none());
    assert_eq!(read(&top.child("burstable"), ["cpu.shares"]), ["256"]);
    assert!(cgroups.ensure(&pod("../x", json!({}))).await.unwrap_err().to_string().contains("UID"));
}

#[tokio::test]
async fn v2_enables_controllers_and_applies_resize() {
    let dir = v2();
    let cgroups = open(&dir, "n1");
    cgroups.ensure(&guaranteed("a", "1Mi")).await.unwrap();
    let (top, cgroup) = (cgroups.all_pods().unwrap(), cgroups.pod("a").unwrap());
    assert_eq!(read(&top, ["cgroup.subtree_control", "cpu.weight"]), ["+cpu +memory +pids", "79"]);
    let names = ["cpu.weight", "cpu.max", "memory.max", "pids.max"];
    assert_eq!(read(&cgroup, names), ["20", "50500 100000", "1048576", "100"]);
    assert!(!file(&cgroup, "memory.swap.max").exists());
    write(&cgroup, &[("memory.swap.max", "max")]);
    cgroups.ensure(&guaranteed("a", "2Mi")).await.unwrap();
    assert_eq!(read(&cgroup, ["memory.max", "memory.swap.max"]), ["2097152", "0"]);
}

#[tokio::test]
async fn restart_adopts_pods_and_defers_limit_below_usage() {
    let dir = v2();
    let before = open(&dir, "n1");
    before.ensure(&burstable("a", "1")).await.unwrap();
    let top = before.all_pods().unwrap();
    write(&top, &[("memory.stat", ""), ("memory.current", "400000000")]);
    drop(before);

    let after = open_with(dir.path(), "", Driver::Cgroupfs, &settings("n1", 256 * MIB));
    assert_eq!(after.pod("a").unwrap().path(), format!("{}/burstable/poda", top.path()));
    assert_eq!(read(&top, ["memory.max"]), ["536870912"]);
    write(&top, &[("memory.current", "1000")]);
    after.remove("a").await;
    assert_eq!(read(&top, ["memory.max"]), ["268435456"]);
}

#[test]
fn removes_only_abandoned_cgroup_trees() {
    let dir = v1();
    let (running, stopped) = (open(&dir, "n1"), open(&dir, "n2"));
    let (kept, removed) = (running.all_pods().unwrap(), stopped.all_pods().unwrap());
    let foreign = dir.path().join("memory/quorate-other");
    fs::create_dir(&foreign).unwrap();
    drop(stopped);
    end_processes(dir.path());
    // A child process that another test is starting may hold a copy of the lock for a moment.
    fs::File::open(removed.dir("memory")).and_then(|top| top.lock().and(top.unlock())).unwrap();
    open(&dir, "n3");
    assert!(kept.exists() && foreign.exists());
    assert!(!removed.exists() && !removed.dir("pids").exists());
}

#[tokio::test]
async fn systemd_driver_sets_limits_as_slice_properties() {
    let dir = v2();
    let log = dir.path().join("log");
    let options = ["-c", r#"echo "$@" >>"$0""#, log.to_str().unwrap()].map(str::to_owned).into();
    let drop_ins = dir.path().join("control");
    let driver = Driver::Systemd(Systemd { program: "sh", options, drop_ins: drop_ins.clone() });
    let settings = settings("n1", MIB);
    let plain = Cgroup::new(Mount::at(dir.path()), "/plain");
    assert!(Tree::open(&plain, driver.clone(), &settings).is_err());
    let cgroups = open_with(dir.path(), "/a.slice/a-b.slice", driver.clone(), &settings);
    let top = cgroups.all_pods().unwrap();
    let stem = top.name().strip_suffix(".slice").unwrap();
    assert!(top.path().starts_with("/a.slice/a-b.slice/a-b-quorate_"), "{top:?}");

    let parent = cgroups.ensure(&burstable("x-y", "1")).await.unwrap().unwrap();
    assert_eq!(parent, format!("{stem}-burstable-podx_y.slice"));
    let cgroup = cgroups.pod("x-y").unwrap();
    assert_eq!(cgroup.path(), format!("{}/{stem}-burstable.slice/{parent}", top.path()));
    assert_eq!(driver.name(&cgroup), "podx-y");
    cgroups.ensure(&guaranteed("g", "1Mi")).await.unwrap();
    let commands = || fs::read_to_string(&log).unwrap();
    assert!(commands().starts_with("daemon-reload\n"));
    for slices in [format!("{stem}.slice"), format!("{stem}-.slice")] {
        let exemption = fs::read_to_string(drop_ins.join(format!("{slices}.d/10-shutdown.conf")));
        assert!(exemption.unwrap().contains("DefaultDependencies=no"));
    }
    let expected = format!(
        "start {stem}-podg.slice\nset-property --runtime {stem}-podg.slice CPUWeight=20 \
         MemoryMax=1048576 MemorySwapMax=0 CPUQuota=51% TasksMax=100\n"
    );
    cgroups.ensure(&guaranteed("g", "1Mi")).await.unwrap();
    assert_eq!(commands().matches(&expected).count(), 1, "{}", commands());

    let drop_in = drop_ins.join(format!("{parent}.d"));
    fs::create_dir_all(&drop_in).unwrap();
    fs::create_dir_all(cgroup.dir("pids")).unwrap();
    write(&cgroup, &[("pids.current", "1")]);
    cgroups.remove("x-y").await;
    assert!(!commands().contains("stop "), "stopping a slice kills its processes");
    write(&cgroup, &[("pids.current", "0")]);
    cgroups.remove("x-y").await;
    assert!(commands().contains(&format!("stop {parent}\n")) && !drop_in.exists());
}

#[tokio::test]
async fn failed_removal_is_retried_on_next_removal() {
    let dir = v2();
    let busy = dir.path().join("busy");
    let options = ["-c", r#"! test -e "$0""#, busy.to_str().unwrap()].map(str::to_owned).into();
    let drop_ins = dir.path().join("control");
    let driver = Driver::Systemd(Systemd { program: "sh", options, drop_ins: drop_ins.clone() });
    let cgroups = open_with(dir.path(), "", driver, &settings("n1", MIB));
    let slice = cgroups.ensure(&guaranteed("a", "1Mi")).await.unwrap().unwrap();
    cgroups.ensure(&guaranteed("b", "1Mi")).await.unwrap();
    let drop_in = drop_ins.join(format!("{slice}.d"));
    fs::create_dir_all(&drop_in).unwrap();

    fs::write(&busy, "").unwrap();
    cgroups.remove("a").await;
    assert!(drop_in.exists());
    fs::remove_file(&busy).unwrap();
    cgroups.remove("b").await;
    assert!(!drop_in.exists());
}

#[tokio::test]
async fn only_shared_pod_limit_requires_cgroups() {
    let remote = HostInfo { local: false, ..HostInfo::default() };
    let cgroups = PodCgroups::open(Cgroups::default(), &remote, settings("n1", MIB)).await.unwrap();
    let limited = |containers: Value| -> Pod {
        let spec = json!({"resources": {"limits": {"memory": "16Mi"}}, "containers": containers});
        serde_json::from_value(json!({"metadata": {"uid": "a"}, "spec": spec})).unwrap()
    };
    assert_eq!(cgroups.ensure(&limited(json!([{"name": "a"}]))).await.unwrap(), None);
    let shared = limited(json!([{"name": "a"}, {"name": "b"}]));
    let error = cgroups.ensure(&shared).await.unwrap_err().to_string();
    assert!(error.contains("limits.memory") && error.contains("another machine"), "{error}");
    assert_eq!(PodCgroups::disabled().ensure(&shared).await.unwrap(), None);
}

#[test]
fn cgroup_root_limits_override_machine_capacity() {
    let dir = v2();
    let proc = dir.path().join("proc");
    fs::create_dir_all(proc.join("sys/kernel")).unwrap();
    for (name, text) in [
        ("meminfo", "MemTotal: 1000 kB\nMemFree: 1 kB\nMemAvailable: 600 kB\nAnonPages: 2 kB\n"),
        ("stat", "cpu  1 2 3 400 500 6 7 0 0 0\ncpu0 1 2 3 400 500 6 7 0 0 0\n"),
        ("loadavg", "0.1 0.2 0.3 2/150 999\n"),
        ("sys/kernel/pid_max", "32768\n"),
        ("sys/kernel/threads-max", "20000\n"),
    ] {
        fs::write(proc.join(name), text).unwrap();
    }
    let cgroups = open_with(dir.path(), "/host", Driver::Cgroupfs, &settings("n1", MIB));
    let usage = || {
        let usage = cgroups.machine_usage();
        [usage.cpu_nanos, usage.memory_capacity, usage.memory_available, usage.pids, usage.max_pids]
    };
    let root = &cgroups.cgroups.root;
    write(root, &[("memory.stat", "inactive_file 100"), ("memory.current", "1100")]);
    assert_eq!(usage(), [190_000_000, 1_024_000, 614_400, 150, 20_000]);
    let whole = cgroups.machine_usage();
    assert_eq!((whole.memory_used, whole.memory_rss), (999 * 1024, 2048));
    write(root, &[("memory.max", "4096"), ("pids.max", "50"), ("pids.current", "5")]);
    assert_eq!(usage(), [0, 4096, 3096, 5, 50]);
    assert_eq!(cgroups.machine_usage().memory_used, 1100);
    assert!(Cgroups::below(Some("/a/../b")).unwrap_err().to_string().contains("absolute path"));
}
