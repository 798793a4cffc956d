//! Measures a pod's usage of memory, PIDs, disk space and inodes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use quorate_resources::eviction::limits::directory_bytes;
use quorate_resources::eviction::thresholds::Signal;
use quorate_resources::storage::{
    PodStorage, TreeUsage, log_bytes, tree_usage, usage_since, usage_without,
};
use quorate_resources::{Cgroup, CgroupUsage};
use quorate_runtime::{ContainerInfo, Role};
use tracing::debug;

use super::{Monitor, blocking, uid};
use crate::pods::volumes::disk_volumes;
use crate::pods::volumes::paths::pod_dir;

/// The newest instance of each of the pod's containers. Exited init containers are left out,
/// because a pod's limit covers only containers that run concurrently.
fn containers<'a>(pod: &Pod, records: &'a [ContainerInfo]) -> Vec<&'a ContainerInfo> {
    let mut own: Vec<&ContainerInfo> = records
        .iter()
        .filter(|record| record.pod.uid == uid(pod) && record.role != Role::Sandbox)
        .filter(|record| record.role != Role::Init || !record.ended())
        .collect();
    own.sort_by_key(|record| record.attempt);
    let newest: BTreeMap<&str, &ContainerInfo> =
        own.into_iter().map(|record| (record.container.as_str(), record)).collect();
    newest.into_values().collect()
}

/// Estimates a running container's writable layer from the files in its root file system that are
/// newer than the container. The engine does not count inodes, and some storage drivers cannot
/// count bytes on a full disk. Does blocking I/O.
fn walk_layer(record: &ContainerInfo) -> Option<TreeUsage> {
    let root = PathBuf::from(format!("/proc/{}/root/", record.pid?));
    root.is_dir().then(|| usage_since(&root, record.created_at))
}

impl Monitor {
    /// The pod's usage of the signal's resource. `records` may include other pods' containers.
    pub(super) async fn usage(
        self: &Arc<Self>,
        pod: &Arc<Pod>,
        records: &[ContainerInfo],
        signal: Signal,
    ) -> u64 {
        let pids: Vec<u32> = containers(pod, records).iter().filter_map(|r| r.pid).collect();
        let (monitor, own) = (Arc::clone(self), Arc::clone(pod));
        match signal {
            Signal::Memory => {
                blocking(move || monitor.cgroup_usage(&own, &pids, |u| u.working_set_bytes)).await
            }
            Signal::Pids => blocking(move || monitor.cgroup_usage(&own, &pids, |u| u.pids)).await,
            Signal::NodeInodes | Signal::ImageInodes => {
                let all: Vec<ContainerInfo> =
                    containers(pod, records).into_iter().cloned().collect();
                blocking(move || monitor.inodes(&own, &all, signal)).await
            }
            Signal::NodeBytes | Signal::ImageBytes => {
                let with_layers = self.is_engine_disk(signal);
                let storage = self.measure_storage(pod, records, with_layers).await;
                let engine: u64 = storage.layers.values().chain(storage.logs.values()).sum();
                let volumes = directory_bytes(pod, &storage);
                engine * u64::from(with_layers) + volumes * u64::from(self.is_volume_disk(signal))
            }
        }
    }

    /// The larger of the pod cgroup's usage and the sum over its containers. The pod cgroup
    /// includes tmpfs volumes, but misses containers started by an older agent.
    fn cgroup_usage(&self, pod: &Pod, pids: &[u32], pick: fn(CgroupUsage) -> u64) -> u64 {
        let read = |cgroup: Cgroup| cgroup.usage().map_or(0, pick);
        let sum: u64 = pids.iter().filter_map(|pid| Cgroup::of_process(*pid).ok()).map(read).sum();
        self.context.cgroups.pod(uid(pod)).map_or(0, read).max(sum)
    }

    fn inodes(&self, pod: &Pod, containers: &[ContainerInfo], signal: Signal) -> u64 {
        let mut trees = Vec::new();
        if self.is_volume_disk(signal) {
            trees.push(tree_usage(&pod_dir(&self.data_dir, uid(pod))));
        }
        if self.is_engine_disk(signal) {
            trees.extend(containers.iter().filter_map(walk_layer));
        }
        trees.iter().map(|tree| tree.inodes).sum()
    }

    /// Whether any of the pod's disk-backed volumes still has files. Does blocking I/O.
    pub(super) fn has_volume_data(&self, pod: &Pod) -> bool {
        let mut volumes = disk_volumes(&self.data_dir, pod).into_iter();
        volumes.any(|(_, path)| std::fs::read_dir(path).is_ok_and(|mut dir| dir.next().is_some()))
    }

    /// Measures the pod's ephemeral storage and publishes the result. Writable layers are the most
    /// expensive to measure, so their previous sizes are reused unless `with_layers` is set.
    pub(super) async fn measure_storage(
        &self,
        pod: &Arc<Pod>,
        records: &[ContainerInfo],
        with_layers: bool,
    ) -> PodStorage {
        let last = self.context.evictions.storage(uid(pod)).unwrap_or_default();
        let (mut layers, mut logs) = (BTreeMap::new(), Vec::new());
        let mut image_volumes = Vec::new();
        for record in containers(pod, records) {
            let name = &record.container;
            image_volumes.extend(record.image_volumes.iter().filter_map(|v| v.directory.clone()));
            let mut bytes = last.layers.get(name).copied();
            if with_layers {
                match self.context.runtime.writable_layer_bytes(&record.id).await {
                    Ok(measured) => bytes = Some(measured),
                    Err(error) => {
                        debug!(id = record.id, %error, "the engine failed to measure a container");
                        let record = record.clone();
                        let walked = blocking(move || walk_layer(&record)).await;
                        bytes = walked.map(|layer| layer.bytes).or(bytes);
                    }
                }
            }
            layers.extend(bytes.map(|bytes| (name.clone(), bytes)));
            logs.extend(record.log_path.clone().map(|path| (name.clone(), path)));
        }
        let (data_dir, own) = (self.data_dir.clone(), Arc::clone(pod));
        let storage = blocking(move || {
            let volumes = disk_volumes(&data_dir, &own);
            let measured = volumes.iter().map(|(_, path)| path.as_path());
            let other = usage_without(&pod_dir(&data_dir, uid(&own)), measured).bytes;
            let other = image_volumes.iter().fold(other, |sum, path| sum + tree_usage(path).bytes);
            let volumes = volumes.into_iter();
            PodStorage {
                other,
                layers,
                logs: logs.into_iter().map(|(name, path)| (name, log_bytes(&path))).collect(),
                volumes: volumes.map(|(name, path)| (name, tree_usage(&path).bytes)).collect(),
            }
        })
        .await;
        self.context.evictions.set_storage(uid(pod), storage.clone());
        storage
    }
}
