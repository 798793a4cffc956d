//! A [`Runtime`] wrapper that counts and times every call. Operations use the kubelet's names where
//! those exist.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;

use super::{
    Attached, ComposeVolumes, ContainerInfo, ContainerSpec, Credentials, ExecSpec, ImageArchive,
    ImageError, ImageInfo, Io, LogQuery, MountedVolume, Process, Resources, Runtime, RuntimeError,
    RuntimeInfo, Sample, SandboxSpec, StoredImage, VolumeSpec,
};
use crate::footprint::Footprint;
use crate::metrics::RuntimeMetrics;

/// Delegates every call to `inner` and records metrics.
pub struct Metered {
    pub inner: Arc<dyn Runtime>,
    pub metrics: Arc<RuntimeMetrics>,
}

#[async_trait]
impl Runtime for Metered {
    fn runs_processes(&self) -> bool {
        self.inner.runs_processes()
    }

    async fn info(&self) -> Result<RuntimeInfo, RuntimeError> {
        self.metrics.measure("status", self.inner.info()).await
    }

    async fn stops_containers_on_exit(&self) -> Result<bool, RuntimeError> {
        self.metrics.measure("status", self.inner.stops_containers_on_exit()).await
    }

    async fn ensure_network(&self, cidr: &str) -> Result<(), RuntimeError> {
        self.metrics.measure("ensure_network", self.inner.ensure_network(cidr)).await
    }

    async fn list(&self, pod_uid: Option<&str>) -> Result<Vec<ContainerInfo>, RuntimeError> {
        self.metrics.measure("list_containers", self.inner.list(pod_uid)).await
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<(), RuntimeError> {
        self.metrics.measure("run_podsandbox", self.inner.start_sandbox(spec)).await
    }

    async fn image(&self, image: &str) -> Result<Option<ImageInfo>, RuntimeError> {
        self.metrics.measure("image_status", self.inner.image(image)).await
    }

    async fn pull_image(&self, image: &str, credentials: &[Credentials]) -> Result<(), ImageError> {
        self.metrics.measure("pull_image", self.inner.pull_image(image, credentials)).await
    }

    async fn load_image(&self, archive: ImageArchive) -> Result<(), RuntimeError> {
        self.metrics.measure("load_image", self.inner.load_image(archive)).await
    }

    async fn measure_in_image(
        &self,
        pod_uid: &str,
        image: &ImageInfo,
        paths: &[String],
    ) -> Result<Footprint, RuntimeError> {
        self.inner.measure_in_image(pod_uid, image, paths).await
    }

    async fn start_container(&self, spec: &ContainerSpec) -> Result<(), RuntimeError> {
        self.metrics.measure("start_container", self.inner.start_container(spec)).await
    }

    async fn environment(&self, id: &str) -> Result<Option<Vec<String>>, RuntimeError> {
        self.inner.environment(id).await
    }

    async fn update(&self, id: &str, resources: &Resources) -> Result<(), RuntimeError> {
        self.metrics.measure("update_container", self.inner.update(id, resources)).await
    }

    async fn writable_layer_bytes(&self, id: &str) -> Result<u64, RuntimeError> {
        self.metrics.measure("container_stats", self.inner.writable_layer_bytes(id)).await
    }

    async fn images(&self) -> Result<Vec<StoredImage>, RuntimeError> {
        self.metrics.measure("list_images", self.inner.images()).await
    }

    async fn remove_image(&self, name: &str) -> Result<(), RuntimeError> {
        self.metrics.measure("remove_image", self.inner.remove_image(name)).await
    }

    async fn find_volume(&self, name: &str) -> Result<Option<PathBuf>, RuntimeError> {
        self.inner.find_volume(name).await
    }

    async fn bind_mounts(&self) -> Result<Vec<(String, PathBuf)>, RuntimeError> {
        self.inner.bind_mounts().await
    }

    async fn ensure_volume(&self, spec: &VolumeSpec) -> Result<PathBuf, RuntimeError> {
        self.metrics.measure("create_volume", self.inner.ensure_volume(spec)).await
    }

    async fn mount_volume(
        &self,
        owner: &str,
        volume: &str,
    ) -> Result<Option<MountedVolume>, RuntimeError> {
        self.metrics.measure("mount_volume", self.inner.mount_volume(owner, volume)).await
    }

    async fn unmount_volumes(&self, owner: &str, only: Option<&str>) -> Result<(), RuntimeError> {
        self.metrics.measure("unmount_volume", self.inner.unmount_volumes(owner, only)).await
    }

    async fn remove_pod_volumes(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        self.metrics.measure("remove_volume", self.inner.remove_pod_volumes(pod_uid)).await
    }

    async fn remove_volume(&self, name: &str) -> Result<(), RuntimeError> {
        self.metrics.measure("remove_volume", self.inner.remove_volume(name)).await
    }

    async fn stop(&self, id: &str, grace: Duration) -> Result<(), RuntimeError> {
        self.metrics.measure("stop_container", self.inner.stop(id, grace)).await
    }

    async fn remove(&self, id: &str) -> Result<(), RuntimeError> {
        self.metrics.measure("remove_container", self.inner.remove(id)).await
    }

    async fn remove_keeping_volumes(&self, id: &str) -> Result<(), RuntimeError> {
        self.metrics.measure("remove_container", self.inner.remove_keeping_volumes(id)).await
    }

    async fn compose_volumes(&self) -> Result<ComposeVolumes, RuntimeError> {
        self.inner.compose_volumes().await
    }

    async fn logs(
        &self,
        id: &str,
        query: &LogQuery,
    ) -> Result<BoxStream<'static, Result<Bytes, RuntimeError>>, RuntimeError> {
        self.metrics.measure("container_logs", self.inner.logs(id, query)).await
    }

    async fn exec(&self, id: &str, spec: &ExecSpec) -> Result<Attached, RuntimeError> {
        self.metrics.measure("exec", self.inner.exec(id, spec)).await
    }

    async fn exec_started(&self, exec: &str) -> Result<bool, RuntimeError> {
        self.metrics.measure("exec_status", self.inner.exec_started(exec)).await
    }

    async fn exec_result(&self, exec: &str) -> Result<Option<i32>, RuntimeError> {
        self.metrics.measure("exec_status", self.inner.exec_result(exec)).await
    }

    async fn exec_kill(&self, exec: &str) -> Result<(), RuntimeError> {
        self.metrics.measure("exec_kill", self.inner.exec_kill(exec)).await
    }

    async fn attach(&self, id: &str, stdin: bool) -> Result<Attached, RuntimeError> {
        self.metrics.measure("attach", self.inner.attach(id, stdin)).await
    }

    async fn resize(&self, process: &Process, columns: u16, rows: u16) -> Result<(), RuntimeError> {
        self.metrics.measure("resize_terminal", self.inner.resize(process, columns, rows)).await
    }

    async fn connect(&self, sandbox: &str, port: u16) -> Result<Box<dyn Io>, RuntimeError> {
        self.metrics.measure("port_forward", self.inner.connect(sandbox, port)).await
    }

    async fn samples(&self, ids: &[String]) -> Result<Vec<Sample>, RuntimeError> {
        self.metrics.measure("list_container_stats", self.inner.samples(ids)).await
    }

    async fn events(&self) -> Result<BoxStream<'static, String>, RuntimeError> {
        self.metrics.measure("get_container_events", self.inner.events()).await
    }
}

#[cfg(test)]
#[path = "metered_test.rs"]
mod tests;
