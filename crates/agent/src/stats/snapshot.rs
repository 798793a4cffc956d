//! One measurement of the node and its running containers, read from cgroup files and `/proc`. The
//! runtime's statistics are expensive, and are only a fallback.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;
use quorate_node_fs::mount_table::MountTable;
use quorate_resources::storage::{self, Filesystem, PodStorage};
use quorate_resources::{Amounts, Cgroup, CgroupUsage, MachineUsage};
use quorate_runtime::{ContainerInfo, PodRef, Role, RunState, RuntimeError};

use super::procfs::{self, Interface};
use crate::pods::context::Context;

/// What to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    CpuAndMemory,
    /// CPU and memory, plus network and storage.
    Full,
}

/// Point-in-time statistics of the node and its pods.
pub struct Snapshot {
    pub time: Timestamp,
    pub node: NodeStats,
    /// The pods with at least one running container or sandbox.
    pub pods: Vec<PodStats>,
}

#[derive(Default)]
pub struct NodeStats {
    pub name: String,
    pub capacity: Amounts,
    /// None on a hollow node.
    pub machine: Option<MachineUsage>,
    pub boot_time: Option<Timestamp>,
    /// Usage of the parent cgroup of all pods.
    pub all_pods: Option<CgroupUsage>,
    /// The interface of the default route comes first.
    pub network: Vec<Interface>,
    /// The file system with the agent's data directory.
    pub node_fs: Option<Disk>,
    /// The file system with the runtime's images, writable layers and logs.
    pub image_fs: Option<Disk>,
    /// The state of every container, sandboxes included.
    pub states: Vec<RunState>,
}

/// A file system and its device.
pub struct Disk {
    pub device: String,
    pub usage: Filesystem,
}

#[derive(Default)]
pub struct PodStats {
    pub pod: PodRef,
    pub sandbox: Option<ContainerInfo>,
    pub containers: Vec<ContainerStats>,
    /// Path and usage of the pod's cgroup, if its containers are in one.
    pub cgroup: Option<(String, CgroupUsage)>,
    /// Empty for a pod on the host's network.
    pub network: Vec<Interface>,
    pub storage: Option<PodStorage>,
}

pub struct ContainerStats {
    pub record: ContainerInfo,
    /// Path of the container's cgroup. If `None`, `usage` comes from the runtime, and has only CPU
    /// time and working set.
    pub cgroup: Option<String>,
    pub usage: CgroupUsage,
}

impl Snapshot {
    pub fn containers(&self) -> impl Iterator<Item = &ContainerStats> {
        self.pods.iter().flat_map(|pod| &pod.containers)
    }

    /// CPU time and working set of the node; on a hollow node, the sums over its containers.
    pub fn node_usage(&self) -> CgroupUsage {
        let Some(machine) = self.node.machine else { return sum(self.containers()) };
        CgroupUsage {
            cpu_nanos: machine.cpu_nanos,
            working_set_bytes: machine.memory_capacity.saturating_sub(machine.memory_available),
            ..CgroupUsage::default()
        }
    }
}

impl PodStats {
    /// The usage of the pod's cgroup, or else the sums of its containers' CPU times and working
    /// sets.
    pub fn usage(&self) -> CgroupUsage {
        self.cgroup.as_ref().map_or_else(|| sum(self.containers.iter()), |(_, usage)| *usage)
    }
}

fn sum<'a>(containers: impl Iterator<Item = &'a ContainerStats>) -> CgroupUsage {
    containers.fold(CgroupUsage::default(), |total, one| CgroupUsage {
        cpu_nanos: total.cpu_nanos.saturating_add(one.usage.cpu_nanos),
        working_set_bytes: total.working_set_bytes.saturating_add(one.usage.working_set_bytes),
        ..total
    })
}

/// Measures the node.
pub async fn take(context: &Arc<Context>, detail: Detail) -> Result<Snapshot, RuntimeError> {
    let records = context.runtime.list(None).await?;
    let mut snapshot = of_records(records);
    snapshot.node.name.clone_from(&context.node_name);
    snapshot.node.capacity = context.resources.capacity;
    if context.runtime.runs_processes() {
        let context = Arc::clone(context);
        let read = quorate_host::spawn_blocking(move || {
            read_node(&context, &mut snapshot.node, detail);
            for pod in &mut snapshot.pods {
                read_pod(&context, pod, detail);
            }
            snapshot
        });
        let failed = |error| RuntimeError::Failed(format!("failed to read statistics: {error}"));
        snapshot = read.await.map_err(failed)?;
    }
    let unread = snapshot.containers().filter(|container| container.cgroup.is_none());
    let unread: Vec<String> = unread.map(|container| container.record.id.clone()).collect();
    if unread.is_empty() {
        return Ok(snapshot);
    }
    let samples = context.runtime.samples(&unread).await?;
    for pod in &mut snapshot.pods {
        pod.containers.retain_mut(|container| {
            let sample = samples.iter().find(|sample| sample.id == container.record.id);
            if let Some(sample) = sample {
                container.usage.cpu_nanos = sample.cpu_nanos;
                container.usage.working_set_bytes = sample.memory_bytes;
            }
            sample.is_some() || container.cgroup.is_some()
        });
    }
    Ok(snapshot)
}

/// Builds a snapshot of these containers, without any measurements yet.
pub fn of_records(records: Vec<ContainerInfo>) -> Snapshot {
    let states = records.iter().map(|record| record.state).collect();
    let mut pods: BTreeMap<PodRef, PodStats> = BTreeMap::new();
    for record in records.into_iter().filter(|record| record.is_running()) {
        let new = || PodStats { pod: record.pod.clone(), ..PodStats::default() };
        let pod = pods.entry(record.pod.clone()).or_insert_with(new);
        if record.role == Role::Sandbox {
            pod.sandbox = Some(record);
        } else {
            let usage = CgroupUsage::default();
            pod.containers.push(ContainerStats { record, cgroup: None, usage });
        }
    }
    Snapshot {
        time: quorate_objects::time::timestamp(),
        node: NodeStats { states, ..NodeStats::default() },
        pods: pods.into_values().collect(),
    }
}

fn read_node(context: &Context, node: &mut NodeStats, detail: Detail) {
    node.machine = Some(context.cgroups.machine_usage());
    node.boot_time = procfs::boot_time(&procfs::read("stat"));
    node.all_pods = context.cgroups.all_pods().and_then(|cgroup| cgroup.usage().ok());
    if detail != Detail::Full {
        return;
    }
    node.network = procfs::interfaces(&procfs::read("net/dev"));
    let routes = procfs::read("net/route");
    let default = procfs::default_interface(&routes);
    node.network.sort_by_key(|interface| Some(interface.name.as_str()) != default);
    let mounts = MountTable::own().unwrap_or_default();
    let disk = |path: &Path| {
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let device = mounts.containing(&path).map(|mount| mount.source.clone()).unwrap_or_default();
        storage::filesystem(&path).ok().map(|usage| Disk { device, usage })
    };
    node.node_fs = context.data_dir.as_deref().and_then(disk);
    node.image_fs = context.host.root_dir.as_deref().filter(|_| context.host.local).and_then(disk);
}

fn read_pod(context: &Context, pod: &mut PodStats, detail: Detail) {
    for container in &mut pod.containers {
        let Some((pid, path)) = locate(&container.record) else { continue };
        if let Ok(usage) = Cgroup::of_process(pid).and_then(|cgroup| cgroup.usage()) {
            container.cgroup = Some(path);
            container.usage = usage;
        }
    }
    // A container that was started before the pod had a cgroup is outside it.
    let mut parents = pod.containers.iter().map(|container| {
        let (parent, _) = container.cgroup.as_deref()?.rsplit_once('/')?;
        parent.replace('_', "-").contains(&pod.pod.uid).then_some(parent)
    });
    let first = parents.next().flatten();
    if let Some(path) = first.filter(|_| parents.all(|parent| parent.is_some())) {
        let usage = context.cgroups.pod(&pod.pod.uid).and_then(|cgroup| cgroup.usage().ok());
        pod.cgroup = usage.map(|usage| (path.to_owned(), usage));
    }
    if detail != Detail::Full {
        return;
    }
    pod.storage = context.evictions.storage(&pod.pod.uid);
    let sandbox = pod.sandbox.as_ref().filter(|sandbox| sandbox.ip.is_some());
    if let Some((pid, _)) = sandbox.and_then(locate) {
        pod.network = procfs::interfaces(&procfs::read(&format!("{pid}/net/dev")));
        pod.network.sort_by_key(|interface| interface.name != "eth0");
    }
}

/// A container's PID and cgroup path, or `None` if the PID has been reused by another process.
fn locate(record: &ContainerInfo) -> Option<(u32, String)> {
    let pid = record.pid?;
    let cgroups = procfs::read(&format!("{pid}/cgroup"));
    procfs::container_cgroup(&cgroups, &record.id).map(|path| (pid, path.to_owned()))
}
