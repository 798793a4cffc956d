use std::collections::BTreeSet;

use quorate_resources::{CgroupUsage, MachineUsage};
use quorate_runtime::Role;
use serde_json::json;

use super::*;
use crate::metrics::AgentMetrics;
use crate::pods::fake::{exited, record};

const NET_DEV: &str = "Inter-|   Receive |  Transmit\n face |bytes packets|bytes packets\n\
    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n\
    eth0:100 2 3 4 0 0 0 0 500 6 7 8 0 0 0 0\n\
    veth12: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n";

/// A snapshot of pod `p`: container `a` is read from its cgroup, `b` is sampled by the runtime, and
/// `init` has exited.
fn measured(cpu_nanos: u64) -> Snapshot {
    let ended = exited(Role::Init, "init", 0, 0);
    let mut limited = record("p", Role::App, "a", 0);
    limited.resources.cpu.quota = Some(50_000);
    let sandbox = record("p", Role::Sandbox, "", 0);
    let records = vec![sandbox, ended, limited, record("p", Role::App, "b", 0)];
    let mut snapshot = snapshot::of_records(records);
    snapshot.node.machine = Some(MachineUsage {
        cpu_nanos: 4 * cpu_nanos,
        memory_capacity: 1000,
        memory_available: 400,
        memory_used: 900,
        memory_rss: 500,
        ..MachineUsage::default()
    });
    let pod = &mut snapshot.pods[0];
    pod.network = procfs::interfaces(NET_DEV);
    for container in &mut pod.containers {
        container.usage = CgroupUsage { cpu_nanos, working_set_bytes: 70, ..Default::default() };
    }
    pod.containers[0].cgroup = Some("/pods/p/a".into());
    pod.containers[0].usage.throttled_periods = 9;
    snapshot
}

/// The values of a metric's samples whose labels contain `part`.
fn values<'a>(text: &'a str, name: &str, part: &str) -> Vec<&'a str> {
    let samples = text.lines().filter_map(|line| line.strip_prefix(name)?.split_once(' '));
    let of_metric = samples.filter(|(labels, _)| labels.is_empty() || labels.starts_with('{'));
    of_metric.filter(|(labels, _)| labels.contains(part)).map(|(_, value)| value).collect()
}

#[test]
fn cadvisor_omits_duplicate_and_unmeasured_series() {
    let text = cadvisor::metrics(&measured(1_500_000_000));
    let cpu = "container_cpu_usage_seconds_total";
    assert_eq!(values(&text, cpu, "namespace=\"default\",pod=\"p\""), ["1.5", "1.5"]);
    assert_eq!(values(&text, "container_memory_working_set_bytes", "id=\"/\""), ["600"]);
    assert_eq!(values(&text, "container_cpu_cfs_throttled_periods_total", ""), ["9"]);
    assert_eq!(values(&text, "container_spec_cpu_quota", "container=\"a\""), ["50000"]);
    assert!(values(&text, "container_memory_rss", "container=\"b\"").is_empty());
    let dropped = "container_network_transmit_packets_dropped_total";
    assert_eq!(values(&text, dropped, "pod=\"p\",interface=\"eth0\""), ["8"]);
    assert_eq!(values(&text, "container_network_receive_bytes_total", ""), ["100"]);
    let mut series = BTreeSet::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        assert!(series.insert(line.rsplit_once(' ').unwrap().0), "duplicate: {line}");
    }
}

#[test]
fn kubelet_metrics_count_containers_and_sum_pods() {
    let snapshot = measured(1_500_000_000);
    let text = kubelet::metrics(&snapshot, &AgentMetrics::default());
    assert_eq!(values(&text, "kubelet_running_pods", ""), ["1"]);
    assert_eq!(values(&text, "kubelet_running_containers", ""), ["0", "1", "3"]);
    let (text, time) = (kubelet::resource(&snapshot), snapshot.time.as_millisecond());
    assert_eq!(values(&text, "pod_memory_working_set_bytes", ""), [format!("140 {time}")]);
    assert_eq!(values(&text, "node_cpu_usage_seconds_total", ""), [format!("6 {time}")]);
}

#[test]
fn computes_rates_for_report_and_summary() {
    let (mut meter, start) = (Meter::default(), Instant::now());
    assert_eq!(meter.report(&measured(1_000_000_000), start), None);
    let second = measured(2_000_000_000);
    let report = meter.report(&second, start + Duration::from_secs(2)).unwrap();
    assert_eq!(report.node, Some(v1::Usage { cpu_nanocores: 2_000_000_000, memory_bytes: 600 }));
    let half_a_core = v1::Usage { cpu_nanocores: 500_000_000, memory_bytes: 70 };
    assert_eq!(report.pods[0].containers[1].usage, Some(half_a_core));

    let summary = summary::summary(&second, &meter.rates);
    let pod = &summary["pods"][0];
    assert_eq!(pod["podRef"], json!({"name": "p", "namespace": "default", "uid": "p"}));
    assert_eq!(pod["cpu"]["usageNanoCores"], 1_000_000_000);
    assert_eq!(pod["network"]["txBytes"], 500);
    assert_eq!(summary["node"]["memory"]["availableBytes"], 400);
    assert_eq!(summary["node"]["memory"]["usageBytes"], 900);
    assert_eq!(summary["node"]["memory"]["rssBytes"], 500);
    assert!(!summary.to_string().contains("null"), "{summary}");

    let reset = meter.report(&measured(0), start + Duration::from_secs(4)).unwrap();
    assert_eq!(reset.node.unwrap().cpu_nanocores, 0);
}

#[test]
fn empty_hollow_node_sends_no_report() {
    let (mut meter, start) = (Meter::default(), Instant::now());
    for second in 0..2 {
        let now = start + Duration::from_secs(second);
        assert_eq!(meter.report(&snapshot::of_records(Vec::new()), now), None);
    }
}

#[test]
fn proc_files_are_parsed() {
    let v1 = "3:rdma:/\n2:cpu,cpuacct:/pods/p/abc\n0::/system.slice/containerd.service\n";
    assert_eq!(procfs::container_cgroup(v1, "abc"), Some("/pods/p/abc"));
    let v2 = "0::/pods.slice/docker-abc.scope\n";
    assert_eq!(procfs::container_cgroup(v2, "abc"), Some("/pods.slice/docker-abc.scope"));
    assert_eq!(procfs::container_cgroup(v2, "def"), None);
    let routes = "Iface\tDestination\nbr0\t000011AC\nens3\t00000000\n";
    assert_eq!(procfs::default_interface(routes), Some("ens3"));
    assert_eq!(procfs::boot_time("cpu 1\nbtime 17\n").unwrap().as_second(), 17);
}
