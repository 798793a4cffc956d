//! `/metrics` and `/metrics/resource`, with the kubelet's metric names and labels.

use quorate_metrics::{Collect as _, Kind, Sample, Scrape};
use quorate_resources::CgroupUsage;
use quorate_runtime::{ContainerInfo, RunState};

use super::seconds;
use super::snapshot::Snapshot;
use crate::metrics::AgentMetrics;

type Labels = Vec<(&'static str, String)>;

/// Renders `/metrics`, the agent's own metrics.
pub fn metrics(snapshot: &Snapshot, agent: &AgentMetrics) -> String {
    let mut scrape = Scrape::default();
    let name = [Sample([("node", snapshot.node.name.clone())], 1)];
    scrape.family("kubelet_node_name", Kind::Gauge, "Always 1; the label names the node.", name);
    let running = snapshot.pods.iter().filter(|pod| pod.sandbox.is_some()).count();
    scrape.gauge("kubelet_running_pods", "Pods whose sandbox is running.", running);

    let states = [
        ("created", RunState::Created),
        ("exited", RunState::Exited),
        ("running", RunState::Running),
    ];
    let counts = states.map(|(label, state)| {
        let count = snapshot.node.states.iter().filter(|one| **one == state).count();
        Sample([("container_state", label)], count)
    });
    let help = "Containers by state, sandboxes included.";
    scrape.family("kubelet_running_containers", Kind::Gauge, help, counts);

    let logs = snapshot.pods.iter().flat_map(|stats| {
        let sizes = stats.storage.iter().flat_map(|storage| &storage.logs);
        sizes.map(|(container, bytes)| {
            let labels = [
                ("container", container.clone()),
                ("namespace", stats.pod.namespace.clone()),
                ("pod", stats.pod.name.clone()),
                ("uid", stats.pod.uid.clone()),
            ];
            Sample(labels, *bytes)
        })
    });
    let help = "Size of a container's log files.";
    scrape.family("kubelet_container_log_filesystem_used_bytes", Kind::Gauge, help, logs);
    agent.write_metrics(&mut scrape);
    quorate_metrics::process::write(&mut scrape);
    scrape.finish()
}

/// Renders `/metrics/resource`: CPU and memory of the node, its pods and their containers. As with
/// the kubelet, the samples carry timestamps, from which metrics-server computes rates.
pub fn resource(snapshot: &Snapshot) -> String {
    let mut measured = Scrape::default();
    let containers = snapshot.containers().map(|c| (container_labels(&c.record), c.usage));
    let pods = snapshot.pods.iter().map(|stats| {
        let pod = &stats.pod;
        (vec![("namespace", pod.namespace.clone()), ("pod", pod.name.clone())], stats.usage())
    });
    usage(&mut measured, "container", &containers.collect::<Vec<_>>());
    usage(&mut measured, "pod", &pods.collect::<Vec<_>>());
    usage(&mut measured, "node", &[(Vec::new(), snapshot.node_usage())]);

    let mut constant = Scrape::default();
    let starts = snapshot.containers().filter_map(|container| {
        let started = container.record.started_at?.as_millisecond() as f64 / 1e3;
        Some(Sample(container_labels(&container.record), started))
    });
    let help = "Start of the container, in Unix time.";
    constant.family("container_start_time_seconds", Kind::Gauge, help, starts);
    measured.finish_at(snapshot.time.as_millisecond()) + &constant.finish()
}

fn usage(scrape: &mut Scrape, level: &str, all: &[(Labels, CgroupUsage)]) {
    scrape.family(
        &format!("{level}_cpu_usage_seconds_total"),
        Kind::Counter,
        &format!("CPU time of the {level}."),
        all.iter().map(|(labels, usage)| Sample(labels.clone(), seconds(usage.cpu_nanos))),
    );
    scrape.family(
        &format!("{level}_memory_working_set_bytes"),
        Kind::Gauge,
        &format!("Working set of the {level}."),
        all.iter().map(|(labels, usage)| Sample(labels.clone(), usage.working_set_bytes)),
    );
}

fn container_labels(record: &ContainerInfo) -> Labels {
    vec![
        ("container", record.container.clone()),
        ("namespace", record.pod.namespace.clone()),
        ("pod", record.pod.name.clone()),
    ]
}
