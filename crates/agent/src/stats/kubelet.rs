//! `/metrics` and `/metrics/resource`, with the kubelet's metric names and labels.

use quorate_metrics::{Kind, TextEncoder};

use super::seconds;
use super::snapshot::Snapshot;
use crate::resources::CgroupUsage;
use crate::runtime::{ContainerInfo, RunState};

type Labels<'a> = Vec<(&'a str, &'a str)>;

/// The agent's own metrics.
pub fn metrics(snapshot: &Snapshot) -> String {
    let mut text = TextEncoder::default();
    text.header("kubelet_node_name", Kind::Gauge, "Always 1; the label names the node.");
    text.sample("kubelet_node_name", [("node", snapshot.node.name.as_str())], 1);
    let running = snapshot.pods.iter().filter(|pod| pod.sandbox.is_some()).count();
    text.gauge("kubelet_running_pods", "Pods whose sandbox is running.", running);

    let name = "kubelet_running_containers";
    text.header(name, Kind::Gauge, "Containers by state, sandboxes included.");
    for (label, state) in [
        ("created", RunState::Created),
        ("exited", RunState::Exited),
        ("running", RunState::Running),
    ] {
        let count = snapshot.node.states.iter().filter(|one| **one == state).count();
        text.sample(name, [("container_state", label)], count);
    }

    let name = "kubelet_container_log_filesystem_used_bytes";
    text.header(name, Kind::Gauge, "Size of a container's log files.");
    for pod in &snapshot.pods {
        for (container, bytes) in pod.storage.iter().flat_map(|storage| &storage.logs) {
            let labels = [
                ("container", container.as_str()),
                ("namespace", pod.pod.namespace.as_str()),
                ("pod", pod.pod.name.as_str()),
                ("uid", pod.pod.uid.as_str()),
            ];
            text.sample(name, labels, bytes);
        }
    }
    quorate_metrics::process::write(&mut text);
    text.finish()
}

/// CPU and memory of the node, its pods and their containers. As a kubelet's, the samples carry the
/// time of the measurement, from which metrics-server computes rates.
pub fn resource(snapshot: &Snapshot) -> String {
    let mut text = TextEncoder::default();
    let time = snapshot.time.as_millisecond();
    let containers = snapshot.containers().map(|c| (container_labels(&c.record), c.usage));
    let pods = snapshot.pods.iter().map(|stats| {
        let pod = &stats.pod;
        (vec![("namespace", pod.namespace.as_str()), ("pod", pod.name.as_str())], stats.usage())
    });
    usage(&mut text, "container", &containers.collect::<Vec<_>>(), time);
    usage(&mut text, "pod", &pods.collect::<Vec<_>>(), time);
    usage(&mut text, "node", &[(Vec::new(), snapshot.node_usage())], time);

    let name = "container_start_time_seconds";
    text.header(name, Kind::Gauge, "Start of the container, in Unix time.");
    for container in snapshot.containers() {
        if let Some(started) = container.record.started_at {
            let value = started.as_millisecond() as f64 / 1e3;
            text.sample(name, container_labels(&container.record), value);
        }
    }
    text.finish()
}

fn usage(text: &mut TextEncoder, level: &str, all: &[(Labels<'_>, CgroupUsage)], time: i64) {
    let name = format!("{level}_cpu_usage_seconds_total");
    text.header(&name, Kind::Counter, &format!("CPU time of the {level}."));
    for (labels, usage) in all {
        let value = seconds(usage.cpu_nanos);
        text.sample(&name, labels.iter().copied(), format_args!("{value} {time}"));
    }
    let name = format!("{level}_memory_working_set_bytes");
    text.header(&name, Kind::Gauge, &format!("Working set of the {level}."));
    for (labels, usage) in all {
        let value = usage.working_set_bytes;
        text.sample(&name, labels.iter().copied(), format_args!("{value} {time}"));
    }
}

fn container_labels(record: &ContainerInfo) -> Labels<'_> {
    vec![
        ("container", record.container.as_str()),
        ("namespace", record.pod.namespace.as_str()),
        ("pod", record.pod.name.as_str()),
    ]
}
