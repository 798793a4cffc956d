//! `/stats/summary`: the kubelet's Summary API. Values that were not measured are omitted.

use quorate_objects::time::format;
use quorate_resources::CgroupUsage;
use serde_json::{Value, json};

use super::procfs::Interface;
use super::snapshot::{ContainerStats, Disk, PodStats, Snapshot};
use super::usage::Rates;

/// Renders the response body.
pub fn summary(snapshot: &Snapshot, rates: &Rates) -> Value {
    let writer = Writer { snapshot, rates, time: format(snapshot.time) };
    let pods: Vec<Value> = snapshot.pods.iter().map(|pod| writer.pod(pod)).collect();
    let mut summary = json!({"node": writer.node(), "pods": pods});
    remove_nulls(&mut summary);
    summary
}

struct Writer<'a> {
    snapshot: &'a Snapshot,
    rates: &'a Rates,
    time: String,
}

impl Writer<'_> {
    fn node(&self) -> Value {
        let (node, usage) = (&self.snapshot.node, self.snapshot.node_usage());
        let mut memory = self.memory(usage, false);
        memory["availableBytes"] = json!(node.machine.map(|machine| machine.memory_available));
        // The working set includes the kernel's reserve of free pages, so it can be the larger one.
        let used = node.machine.map(|machine| machine.memory_used.max(usage.working_set_bytes));
        memory["usageBytes"] = json!(used);
        memory["rssBytes"] = json!(node.machine.map(|machine| machine.memory_rss));
        let all_pods = node.all_pods.map(|usage| {
            let cpu = self.cpu(usage, self.rate(self.snapshot.containers()));
            [json!({"name": "pods", "cpu": cpu, "memory": self.memory(usage, true)})]
        });
        let whole = |disk: &Disk| {
            let mut fs = self.fs(Some(disk), disk.usage.used);
            fs["inodesUsed"] = json!(disk.usage.inodes.saturating_sub(disk.usage.inodes_free));
            fs
        };
        let runtime = node.image_fs.as_ref().map(whole).map(|fs| json!({"imageFs": fs}));
        let rlimit = node.machine.map(
            |machine| json!({"time": self.time, "maxpid": machine.max_pids, "curproc": machine.pids}),
        );
        json!({
            "nodeName": node.name,
            "startTime": node.boot_time.map(format),
            "systemContainers": all_pods,
            "cpu": self.cpu(usage, self.rates.node),
            "memory": memory,
            "network": self.network(&node.network),
            "fs": node.node_fs.as_ref().map(whole),
            "runtime": runtime,
            "rlimit": rlimit,
        })
    }

    fn pod(&self, stats: &PodStats) -> Value {
        let (pod, usage) = (&stats.pod, stats.usage());
        let node_fs = self.snapshot.node.node_fs.as_ref();
        let containers: Vec<Value> =
            stats.containers.iter().map(|container| self.container(stats, container)).collect();
        let volumes = stats.storage.as_ref().map(|storage| {
            let volumes = storage.volumes.iter().map(|(name, bytes)| {
                let mut volume = self.fs(node_fs, *bytes);
                volume["name"] = json!(name);
                volume
            });
            volumes.collect::<Vec<Value>>()
        });
        let ephemeral = stats.storage.as_ref().map(|storage| {
            let parts = [&storage.layers, &storage.logs, &storage.volumes];
            self.fs(node_fs, parts.into_iter().flat_map(|part| part.values()).sum())
        });
        let processes =
            stats.cgroup.as_ref().map(|(_, usage)| json!({"process_count": usage.pids}));
        json!({
            "podRef": {"name": pod.name, "namespace": pod.namespace, "uid": pod.uid},
            "startTime": stats.sandbox.as_ref().and_then(|sandbox| sandbox.started_at).map(format),
            "containers": containers,
            "cpu": self.cpu(usage, self.rate(stats.containers.iter())),
            "memory": self.memory(usage, stats.cgroup.is_some()),
            "network": self.network(&stats.network),
            "volume": volumes,
            "ephemeral-storage": ephemeral,
            "process_stats": processes,
        })
    }

    fn container(&self, pod: &PodStats, stats: &ContainerStats) -> Value {
        let (record, storage) = (&stats.record, pod.storage.as_ref());
        let fs = |bytes: &u64| self.fs(self.snapshot.node.image_fs.as_ref(), *bytes);
        json!({
            "name": record.container,
            "startTime": record.started_at.map(format),
            "cpu": self.cpu(stats.usage, self.rates.containers.get(&record.id).copied()),
            "memory": self.memory(stats.usage, stats.cgroup.is_some()),
            "rootfs": storage.and_then(|storage| storage.layers.get(&record.container)).map(fs),
            "logs": storage.and_then(|storage| storage.logs.get(&record.container)).map(fs),
        })
    }

    /// The sum of the containers' CPU rates, skipping unknown ones.
    fn rate<'c>(&self, containers: impl Iterator<Item = &'c ContainerStats>) -> Option<u64> {
        let known = containers.filter_map(|one| self.rates.containers.get(&one.record.id).copied());
        known.reduce(u64::saturating_add)
    }

    fn cpu(&self, usage: CgroupUsage, rate: Option<u64>) -> Value {
        json!({"time": self.time, "usageNanoCores": rate, "usageCoreNanoSeconds": usage.cpu_nanos})
    }

    /// Renders memory statistics. If they do not come from a cgroup, only the working set is known.
    fn memory(&self, usage: CgroupUsage, from_cgroup: bool) -> Value {
        let working_set = usage.working_set_bytes;
        if !from_cgroup {
            return json!({"time": self.time, "workingSetBytes": working_set});
        }
        json!({
            "time": self.time,
            "availableBytes": usage.memory_limit.map(|limit| limit.saturating_sub(working_set)),
            "usageBytes": usage.memory_bytes,
            "workingSetBytes": working_set,
            "rssBytes": usage.rss_bytes,
            "pageFaults": usage.page_faults,
            "majorPageFaults": usage.major_page_faults,
        })
    }

    /// The first interface is the default one, whose counters also appear at the top level.
    fn network(&self, interfaces: &[Interface]) -> Option<Value> {
        let counters = |interface: &Interface| {
            let (rx, tx) = (interface.received, interface.transmitted);
            json!({
                "name": interface.name,
                "rxBytes": rx.bytes, "rxErrors": rx.errors,
                "txBytes": tx.bytes, "txErrors": tx.errors,
            })
        };
        let mut network = counters(interfaces.first()?);
        network["time"] = json!(self.time);
        network["interfaces"] = interfaces.iter().map(counters).collect();
        Some(network)
    }

    fn fs(&self, disk: Option<&Disk>, used: u64) -> Value {
        let usage = disk.map(|disk| disk.usage);
        json!({
            "time": self.time,
            "usedBytes": used,
            "availableBytes": usage.map(|usage| usage.available),
            "capacityBytes": usage.map(|usage| usage.capacity),
            "inodes": usage.map(|usage| usage.inodes),
            "inodesFree": usage.map(|usage| usage.inodes_free),
        })
    }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
