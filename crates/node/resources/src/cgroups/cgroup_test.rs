use super::*;

const EXPECTED: CgroupUsage = CgroupUsage {
    cpu_nanos: 5000,
    cpu_periods: 9,
    throttled_periods: 4,
    throttled_nanos: 2000,
    memory_bytes: 1000,
    working_set_bytes: 700,
    rss_bytes: 600,
    cache_bytes: 400,
    page_faults: 12,
    major_page_faults: 3,
    memory_limit: None,
    pids: 7,
};

fn fill(cgroup: &Cgroup, files: &[(&str, &str)]) {
    for (name, text) in files {
        let file = cgroup.file(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }
}

#[test]
fn reads_usage_from_cgroup_v1() {
    let dir = tempfile::tempdir().unwrap();
    let membership = "5:cpu,cpuacct:/other\n4:memory:/a/b\n0::/\n";
    let cgroup = Cgroup::of_membership(Mount::at(dir.path()), membership).unwrap();
    assert_eq!(cgroup.dir("memory"), dir.path().join("memory/a/b"));
    assert!(cgroup.usage().is_err());
    let stat = "rss 1\ntotal_rss_huge 2\ntotal_rss 600\ntotal_cache 400\n\
                total_inactive_file 300\ntotal_pgfault 12\ntotal_pgmajfault 3\n";
    let files = [
        ("cpuacct.usage", "5000\n"),
        ("cpu.stat", "nr_periods 9\nnr_throttled 4\nthrottled_time 2000\n"),
        ("memory.usage_in_bytes", "1000\n"),
        ("memory.limit_in_bytes", "9223372036854771712\n"),
        ("memory.stat", stat),
        ("pids.current", "7\n"),
    ];
    fill(&cgroup, &files);
    assert_eq!(cgroup.usage().unwrap(), EXPECTED);
}

#[test]
fn reads_usage_from_cgroup_v2() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("cgroup.controllers"), "").unwrap();
    let cgroup = Cgroup::of_membership(Mount::at(dir.path()), "0::/a/b\n").unwrap();
    assert_eq!(cgroup.dir("memory"), dir.path().join("a/b"));
    let files = [
        ("cpu.stat", "usage_usec 5\nnr_periods 9\nnr_throttled 4\nthrottled_usec 2\n"),
        ("memory.current", "1000\n"),
        ("memory.max", "4096\n"),
        ("memory.stat", "anon 600\nfile 400\ninactive_file 300\npgfault 12\npgmajfault 3\n"),
        ("pids.current", "7\n"),
    ];
    fill(&cgroup, &files);
    assert_eq!(cgroup.usage().unwrap(), CgroupUsage { memory_limit: Some(4096), ..EXPECTED });
}

#[test]
fn v2_weight_round_trips_through_shares() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("cgroup.controllers"), "").unwrap();
    let cgroup = Cgroup::new(Mount::at(dir.path()), "a");
    for weight in [1, 2, 4, 39, MAX_WEIGHT] {
        fill(&cgroup, &[("cpu.weight", weight.to_string().as_str())]);
        assert_eq!(Limits::weight_only(cgroup.cpu_shares()).cpu_weight(), weight);
    }
}

#[test]
fn detects_processes_without_pids_controller() {
    let dir = tempfile::tempdir().unwrap();
    let v1 = Cgroup::new(Mount::at(dir.path()), "pod");
    let container = v1.child("container").dir("systemd");
    fs::create_dir_all(&container).unwrap();
    for (list, expected) in [("", false), ("7\n", true)] {
        fs::write(container.join("cgroup.procs"), list).unwrap();
        assert_eq!(v1.has_processes(), expected);
    }
    fs::write(dir.path().join("cgroup.controllers"), "").unwrap();
    let v2 = Cgroup::new(Mount::at(dir.path()), "pod");
    assert!(!v2.has_processes());
    for (events, expected) in [("populated 0\nfrozen 0\n", false), ("populated 1\n", true)] {
        fill(&v2, &[("cgroup.events", events)]);
        assert_eq!(v2.has_processes(), expected);
    }
}

#[test]
fn oom_group_is_set_only_on_container_cgroup() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("cgroup.controllers"), "memory").unwrap();
    let pod = Cgroup::new(Mount::at(dir.path()), "pod");
    let container = pod.child("docker-abc.scope");
    let inner = container.child("init.scope");
    let all = [&pod, &container, &inner];
    all.iter().for_each(|cgroup| fill(cgroup, &[("memory.oom.group", "0")]));
    inner.set_oom_group("other").unwrap();
    assert_eq!(all.map(|cgroup| cgroup.text("memory.oom.group")), ["0", "0", "0"]);
    inner.set_oom_group("abc").unwrap();
    assert_eq!(all.map(|cgroup| cgroup.text("memory.oom.group")), ["0", "1", "0"]);
}
