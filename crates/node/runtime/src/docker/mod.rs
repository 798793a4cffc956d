//! Docker implementation of [`Runtime`]. `adapter` calls the Engine API, and `spec` converts
//! between the agent's types and Docker's.

mod adapter;
pub mod auth_config;
mod cache;
mod containerd;
mod description;
mod devices;
mod engine;
mod held;
mod host;
mod login;
mod measure;
mod mounter;
mod mounts;
mod network;
mod pause;
pub mod spec;
mod sysctls;
mod volumes;

pub use adapter::Subnet;
pub use engine::{Purged, purge, subnets};

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bollard::models::ContainerCreateBody;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use parking_lot::RwLock;
use quorate_netlink::{bridge, netns};
use tokio::sync::{Mutex, Semaphore};
use tracing::{info, warn};

use self::adapter::Adapter;
use self::cache::Cache;
use self::description::Description;
use self::held::HeldStreams;
use self::host::Host;
use self::spec::{Owner, label};
use super::{
    Attached, ComposeVolumes, ContainerInfo, ContainerSpec, Credentials, ExecSpec, ImageArchive,
    ImageError, ImageInfo, Io, LogQuery, MountSource, MountedVolume, Process, Propagation,
    Resources, Runtime, RuntimeError, RuntimeInfo, Sample, SandboxSpec, StoredImage, VolumeSpec,
};
use crate::footprint::Footprint;

/// Maximum concurrent container starts; more would only slow each one down.
const CONCURRENT_STARTS: usize = 4;

/// Maximum concurrent image pulls. Separate from starts, so that a slow or dead registry blocks no
/// start.
const CONCURRENT_PULLS: usize = 4;

/// Maximum concurrent stats requests.
const CONCURRENT_SAMPLES: usize = 4;

pub struct Docker {
    adapter: Adapter,
    owner: Owner,
    address: String,
    /// Replaced at each reconnection, because the engine may have been upgraded.
    description: RwLock<Description>,
    cache: Arc<Cache>,
    /// The Docker CLI's configuration file, with the node's registry credentials.
    logins: Option<PathBuf>,
    starts: Semaphore,
    pulls: Semaphore,
    /// Held while the sandbox image is created.
    pause: Mutex<()>,
    /// The pod network's last CIDR. Held while that network is reconciled.
    cidr: Mutex<Option<String>>,
    /// Set when the engine exits, because it may come back with another firewall backend.
    network_is_stale: Arc<AtomicBool>,
    held: HeldStreams,
}

impl Docker {
    /// Connects to the engine at `address`.
    ///
    /// # Errors
    /// If the engine does not respond or is not supported. The message suggests a fix.
    pub async fn connect(address: &str, cluster: &str, node: &str) -> Result<Self, RuntimeError> {
        let adapter = Adapter::connect(address).await?;
        let description = Box::pin(Description::read(&adapter, address)).await?;
        Ok(Self {
            adapter,
            owner: Owner { cluster: cluster.to_owned(), node: node.to_owned() },
            address: address.to_owned(),
            description: RwLock::new(description),
            cache: Arc::default(),
            logins: login::config_file(),
            starts: Semaphore::new(CONCURRENT_STARTS),
            pulls: Semaphore::new(CONCURRENT_PULLS),
            pause: Mutex::default(),
            cidr: Mutex::default(),
            network_is_stale: Arc::default(),
            held: HeldStreams::default(),
        })
    }

    /// Describes the engine and its host, and warns about missing capabilities.
    ///
    /// # Errors
    /// If the engine does not respond.
    pub async fn describe(&self) -> Result<RuntimeInfo, RuntimeError> {
        if !self.host().raises_limits {
            warn!(
                "Docker is remote or lacks CAP_SYS_RESOURCE: containers keep its limit of open \
                 files, and negative OOM score adjustments are raised to 0"
            );
        }
        if let Some(problem) = self.host().info.unenforced_limits() {
            warn!(problem, "cgroup controllers are missing");
        }
        self.info().await
    }

    fn host(&self) -> Arc<Host> {
        Arc::clone(&self.description.read().host)
    }

    /// Creates the sandbox image unless it is present.
    async fn ensure_pause_image(&self) -> Result<(), RuntimeError> {
        let _one = self.pause.lock().await;
        if self.adapter.image(spec::PAUSE_IMAGE).await?.is_some() {
            return Ok(());
        }
        let architecture = self.adapter.version().await?.arch.unwrap_or_default();
        let program = pause::program(&architecture).ok_or_else(|| {
            RuntimeError::Failed(format!("no pause binary for architecture {architecture}"))
        })?;
        let archive = pause::root_filesystem(&program)
            .map_err(|e| RuntimeError::Failed(format!("failed to pack the sandbox image: {e}")))?;
        self.adapter.import(spec::PAUSE_IMAGE, archive, &pause::IMAGE_CONFIG).await?;
        info!(image = spec::PAUSE_IMAGE, "created the sandbox image");
        Ok(())
    }

    /// Creates a container. An existing container with the same name is left over from an attempt
    /// whose response was lost, and is replaced.
    async fn create(&self, name: &str, body: &ContainerCreateBody) -> Result<String, RuntimeError> {
        if let Some(id) = self.adapter.create(name, body).await? {
            return Ok(id);
        }
        self.adapter.remove(name).await?;
        let taken = || RuntimeError::Failed(format!("the container name {name} is in use"));
        self.adapter.create(name, body).await?.ok_or_else(taken)
    }

    /// Creates and starts a container. If only the start fails, the error includes the container's
    /// id.
    async fn run(
        &self,
        name: &str,
        body: &ContainerCreateBody,
    ) -> Result<(), (Option<String>, RuntimeError)> {
        let id = self.create(name, body).await.map_err(|e| (None, e))?;
        self.adapter.start(&id).await.map_err(|e| (Some(id), e))
    }

    /// Inspects a container and caches the result; `None` if it does not exist or lacks the agent's
    /// labels.
    async fn inspect(&self, id: &str) -> Result<Option<ContainerInfo>, RuntimeError> {
        let ticket = self.cache.begin(id);
        let inspected = self.adapter.inspect(id).await?;
        let record = inspected.and_then(|found| spec::record(&self.owner, &self.host(), found));
        let Some(mut record) = record else { return Ok(None) };
        // Skip the digest lookup for sandboxes, whose image id is never used.
        if !record.container.is_empty() {
            let digests = self.digests(&record.image_id).await?;
            if let Some(name) = spec::digest_name(&record.image, &digests) {
                record.image_id.clone_from(name);
            }
        }
        self.cache.store(ticket, &record);
        Ok(Some(record))
    }

    /// The "repository@digest" names of an image.
    async fn digests(&self, image_id: &str) -> Result<Vec<String>, RuntimeError> {
        if let Some(digests) = self.cache.digests(image_id) {
            return Ok(digests);
        }
        let digests = match self.adapter.image(image_id).await {
            Ok(Some(image)) => spec::registry_digests(&image, self.adapter.api()),
            Ok(None) => Vec::new(),
            // A damaged image must not hide the node's containers.
            Err(RuntimeError::Failed(_) | RuntimeError::Unavailable(_)) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        self.cache.store_digests(image_id, digests.clone());
        Ok(digests)
    }

    /// Pulls an image, trying each of the pod's credentials, then the node's, and finally anonymous
    /// access if the pod has none. Returns the first rejection if all attempts fail.
    async fn pull(&self, image: &str, of_pod: &[Credentials]) -> Result<(), RuntimeError> {
        let mut attempts: Vec<_> = of_pod.iter().map(|c| Some(spec::credentials(c))).collect();
        if let Some(file) = &self.logins {
            attempts.extend(login::find(file, image).await.map(Some));
        }
        if of_pod.is_empty() {
            attempts.push(None);
        }
        let mut refusal = None;
        for credentials in attempts {
            match self.adapter.pull(image, credentials).await {
                // Try the next credentials only after a rejection; after a timeout they would not
                // help.
                Err(error @ (RuntimeError::Failed(_) | RuntimeError::NotFound(_))) => {
                    refusal = refusal.or(Some(error));
                }
                other => return other,
            }
        }
        refusal.map_or(Ok(()), Err)
    }

    /// Fails unless the engine is local, so that its PIDs are valid on this machine.
    fn require_local(&self, what: &str) -> Result<(), RuntimeError> {
        if self.host().info.local {
            return Ok(());
        }
        let text = format!("cannot {what}: Docker does not run on the agent's machine");
        Err(RuntimeError::Failed(text))
    }
}

#[async_trait]
impl Runtime for Docker {
    async fn info(&self) -> Result<RuntimeInfo, RuntimeError> {
        self.adapter.ping().await?;
        Ok(self.description.read().info.clone())
    }

    async fn stops_containers_on_exit(&self) -> Result<bool, RuntimeError> {
        Ok(self.adapter.system().await?.live_restore_enabled != Some(true))
    }

    async fn ensure_network(&self, cidr: &str) -> Result<(), RuntimeError> {
        let mut last = self.cidr.lock().await;
        *last = Some(cidr.to_owned());
        self.reconcile_network(cidr).await
    }

    async fn list(&self, pod_uid: Option<&str>) -> Result<Vec<ContainerInfo>, RuntimeError> {
        let mut summaries = self.adapter.list(self.owner.filters(pod_uid)).await?;
        summaries.retain(|summary| !mounter::is_mounter(summary));
        if pod_uid.is_none() {
            summaries.retain(|summary| !mounter::may_be_mounting(summary));
            let ids = summaries.iter().flat_map(|summary| [&summary.id, &summary.image_id]);
            self.cache.retain(&ids.filter_map(Option::as_deref).collect());
        }
        let listed: Vec<_> = summaries.into_iter().filter_map(|s| Some((s.id?, s.state))).collect();
        let mut records = Vec::new();
        for (id, state) in listed {
            match self.cache.get(&id, state) {
                Some(record) => records.push(record),
                None => records.extend(Box::pin(self.inspect(&id)).await?),
            }
        }
        Ok(records)
    }

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<(), RuntimeError> {
        let _permit = self.starts.acquire().await;
        if self.network_is_stale.load(Ordering::Relaxed) {
            Box::pin(self.repair_network()).await;
        }
        let name = spec::container_name(&spec.pod, "POD", spec.attempt);
        let body = spec::sandbox(&self.owner, &self.host(), spec);
        let mut started = self.run(&name, &body).await;
        // The sandbox image is missing: it was never created, or "docker system prune -a" removed
        // it while no container used it.
        if matches!(started, Err((None, RuntimeError::NotFound(_)))) {
            Box::pin(self.ensure_pause_image()).await?;
            started = self.run(&name, &body).await;
        }
        // Any prune removes the pod network while no pod uses it.
        if matches!(started, Err((Some(_), RuntimeError::NotFound(_))))
            && Box::pin(self.repair_network()).await
        {
            started = self.run(&name, &body).await;
        }
        // The requested IP may be taken, or outside the network's current CIDR. Retry with any IP.
        if spec.address.is_some() && matches!(started, Err((_, RuntimeError::Failed(_)))) {
            let any = SandboxSpec { address: None, ..spec.clone() };
            started = self.run(&name, &spec::sandbox(&self.owner, &self.host(), &any)).await;
        }
        let Err((id, error)) = started else {
            if !spec.host_network {
                bridge::enable_hairpin(&self.owner.bridge()).await;
            }
            return Ok(());
        };
        // A sandbox that failed to start is useless; the next attempt creates a new one.
        if let Some(id) = id
            && let Err(e) = self.adapter.remove(&id).await
        {
            warn!(pod = %spec.pod, error = %e, "failed to remove a sandbox that did not start");
        }
        Err(error)
    }

    async fn image(&self, image: &str) -> Result<Option<ImageInfo>, RuntimeError> {
        let Some(found) = self.adapter.image(image).await? else { return Ok(None) };
        let digests = spec::registry_digests(&found, self.adapter.api());
        let id = found.id.unwrap_or_default();
        // Cache the digests, which saves a call when the new container is first listed.
        self.cache.store_digests(&id, digests);
        let names = found.repo_tags.into_iter().chain(found.repo_digests).flatten().collect();
        let config = found.config.unwrap_or_default();
        // One port says as much as a range of thousands, and fits into a pod's status.
        let port = config.exposed_ports.into_iter().flatten().min();
        let description = serde_json::json!({
            "Healthcheck": config.healthcheck,
            "Shell": config.shell,
            "ExposedPorts": port.map(|port| serde_json::json!({port: {}})),
        });
        let (user, volumes) = (config.user.unwrap_or_default(), config.volumes.unwrap_or_default());
        let bytes = found.size.and_then(|size| u64::try_from(size).ok()).unwrap_or(0);
        Ok(Some(ImageInfo { id, names, user, volumes, bytes, description }))
    }

    async fn pull_image(&self, image: &str, credentials: &[Credentials]) -> Result<(), ImageError> {
        let _permit = self.pulls.acquire().await;
        let pulled = self.pull(image, credentials).await;
        self.cache.invalidate_digests();
        pulled.map_err(|error| match error {
            RuntimeError::Unavailable(_) => error.into(),
            _ => ImageError::Pull { image: image.to_owned(), message: error.to_string() },
        })
    }

    async fn load_image(&self, archive: ImageArchive) -> Result<(), RuntimeError> {
        self.adapter.load(archive).await
    }

    async fn measure_in_image(
        &self,
        pod_uid: &str,
        image: &ImageInfo,
        paths: &[String],
    ) -> Result<Footprint, RuntimeError> {
        Box::pin(self.measure_directories(pod_uid, image, paths)).await
    }

    async fn start_container(&self, spec: &ContainerSpec) -> Result<(), RuntimeError> {
        // A start that waits for a driver's mount must not use up the other pods' permits.
        let may_hang = spec.binds.iter().any(|bind| bind.source.path().as_os_str().is_empty());
        let _permit = if may_hang { None } else { Some(self.starts.acquire().await) };
        let name = spec::container_name(&spec.pod, &spec.name, spec.attempt);
        for bind in &spec.binds {
            if bind.propagation != Propagation::None
                && let MountSource::Volume { name: volume, .. } = &bind.source
            {
                warn!(pod = %spec.pod, volume, "mountPropagation has no effect on a Docker volume");
            }
        }
        let body = spec::container(&self.owner, &self.host(), spec);
        let id = self.create(&name, &body).await?;
        if spec.hold_output {
            self.held.insert(&id, Box::pin(self.adapter.attach(&id, spec.stdin)).await?);
        }
        self.adapter.start(&id).await
    }

    async fn environment(&self, id: &str) -> Result<Option<Vec<String>>, RuntimeError> {
        let found = self.adapter.inspect(id).await?;
        Ok(found.and_then(|found| Some(found.config?.env.unwrap_or_default())))
    }

    async fn update(&self, id: &str, resources: &Resources) -> Result<(), RuntimeError> {
        let updated = self.adapter.update(id, spec::update(resources)).await;
        self.cache.invalidate(id);
        updated
    }

    async fn writable_layer_bytes(&self, id: &str) -> Result<u64, RuntimeError> {
        self.adapter.layer_size(id).await
    }

    async fn images(&self) -> Result<Vec<StoredImage>, RuntimeError> {
        let images = self.adapter.images().await?;
        let containers = self.adapter.list(Vec::new()).await?;
        let used: HashSet<String> = containers.into_iter().filter_map(|c| c.image_id).collect();
        let stored = images.into_iter().map(|image| {
            let names = image.repo_tags.into_iter().chain(image.repo_digests);
            StoredImage {
                names: names.filter(|name| !name.starts_with("<none>")).collect(),
                bytes: u64::try_from(image.size).unwrap_or(0),
                in_use: used.contains(&image.id),
                id: image.id,
            }
        });
        Ok(stored.collect())
    }

    async fn remove_image(&self, name: &str) -> Result<(), RuntimeError> {
        self.adapter.remove_image(name).await
    }

    async fn remove_pod_volumes(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        let names = self.adapter.volumes(self.owner.filters(Some(pod_uid))).await?;
        if !names.is_empty() {
            // An interrupted measurement leaves one.
            self.remove_mounters(pod_uid, None).await?;
        }
        for name in names {
            self.adapter.remove_volume(&name).await?;
        }
        Ok(())
    }

    async fn find_volume(&self, name: &str) -> Result<Option<PathBuf>, RuntimeError> {
        Ok(self.adapter.volume(name).await?.map(|volume| volume.mountpoint.into()))
    }

    async fn bind_mounts(&self) -> Result<Vec<(String, PathBuf)>, RuntimeError> {
        self.find_bind_mounts().await
    }

    async fn ensure_volume(&self, spec: &VolumeSpec) -> Result<PathBuf, RuntimeError> {
        self.provide_volume(spec).await
    }

    async fn mount_volume(
        &self,
        owner: &str,
        volume: &str,
    ) -> Result<Option<MountedVolume>, RuntimeError> {
        Box::pin(self.start_mounter(owner, volume)).await
    }

    async fn unmount_volumes(&self, owner: &str, only: Option<&str>) -> Result<(), RuntimeError> {
        self.remove_mounters(owner, only).await
    }

    async fn compose_volumes(&self) -> Result<ComposeVolumes, RuntimeError> {
        self.find_compose_volumes().await
    }

    async fn remove_volume(&self, name: &str) -> Result<(), RuntimeError> {
        let Some(volume) = self.adapter.volume(name).await? else { return Ok(()) };
        if volume.labels.get(label::CLUSTER) != Some(&self.owner.cluster) {
            // A PersistentVolume may refer to a volume that the cluster did not create. Never
            // delete its data.
            let text = format!(
                "the Docker volume {name} does not belong to this cluster; remove it manually"
            );
            return Err(RuntimeError::Failed(text));
        }
        self.adapter.remove_volume(name).await
    }

    async fn stop(&self, id: &str, grace: Duration) -> Result<(), RuntimeError> {
        let stopped = self.adapter.stop(id, grace).await;
        self.cache.invalidate(id);
        stopped
    }

    async fn remove(&self, id: &str) -> Result<(), RuntimeError> {
        let removed = self.adapter.remove(id).await;
        self.cache.invalidate(id);
        removed
    }

    async fn remove_keeping_volumes(&self, id: &str) -> Result<(), RuntimeError> {
        let removed = self.adapter.remove_with(id, false).await;
        self.cache.invalidate(id);
        removed
    }

    async fn logs(
        &self,
        id: &str,
        query: &LogQuery,
    ) -> Result<BoxStream<'static, Result<Bytes, RuntimeError>>, RuntimeError> {
        if self.adapter.inspect(id).await?.is_none() {
            return Err(RuntimeError::NotFound("the container no longer exists".into()));
        }
        Ok(self.adapter.logs(id, query))
    }

    async fn exec(&self, id: &str, spec: &ExecSpec) -> Result<Attached, RuntimeError> {
        self.adapter.exec(id, spec).await
    }

    async fn exec_started(&self, exec: &str) -> Result<bool, RuntimeError> {
        let state = self.adapter.exec_state(exec).await?;
        // Docker sets `running` before it starts the process.
        Ok(state.pid.is_some_and(|pid| pid > 0) || state.exit_code.is_some())
    }

    async fn exec_result(&self, exec: &str) -> Result<Option<i32>, RuntimeError> {
        let state = self.adapter.exec_state(exec).await?;
        let code = state.exit_code.filter(|_| state.running != Some(true));
        Ok(code.and_then(|code| i32::try_from(code).ok()))
    }

    async fn exec_kill(&self, exec: &str) -> Result<(), RuntimeError> {
        let state = self.adapter.exec_state(exec).await?;
        let pid = state.pid.filter(|pid| *pid > 1 && state.running == Some(true));
        let Some(pid) = pid.and_then(|pid| i32::try_from(pid).ok()) else { return Ok(()) };
        // Docker has no API to kill an exec, so the process is signalled directly.
        self.require_local("kill the process")?;
        // Verify that the PID is in the container: it may have been reused, or the engine may be
        // remote after all.
        let cgroups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        if !state.container_id.is_some_and(|id| cgroups.contains(&id)) {
            return Ok(());
        }
        match nix::sys::signal::kill(Pid::from_raw(pid), Signal::SIGKILL) {
            Ok(()) | Err(nix::errno::Errno::ESRCH) => Ok(()),
            Err(e) => Err(RuntimeError::Failed(format!("failed to kill process {pid}: {e}"))),
        }
    }

    async fn attach(&self, id: &str, stdin: bool) -> Result<Attached, RuntimeError> {
        if let Some(held) = self.held.take(id) {
            return Ok(held);
        }
        // Docker would wait for a stopped container's next start.
        let state = self.adapter.inspect(id).await?.and_then(|found| found.state);
        if state.and_then(|state| state.running) != Some(true) {
            return Err(RuntimeError::Failed("the container is not running".into()));
        }
        self.adapter.attach(id, stdin).await
    }

    async fn resize(&self, process: &Process, columns: u16, rows: u16) -> Result<(), RuntimeError> {
        self.adapter.resize(process, columns, rows).await
    }

    async fn connect(&self, sandbox: &str, port: u16) -> Result<Box<dyn Io>, RuntimeError> {
        self.require_local("connect to the pod")?;
        let inspected = self.adapter.inspect(sandbox).await?;
        let pid = inspected.and_then(|i| i.state).and_then(|s| s.pid).filter(|pid| *pid > 0);
        let gone = || RuntimeError::NotFound("the pod sandbox is not running".into());
        let stream = netns::connect_inside(pid.ok_or_else(gone)?, port).await;
        let stream = stream.map_err(|e| {
            RuntimeError::Failed(format!("failed to connect to port {port} of the pod: {e}"))
        })?;
        Ok(Box::new(stream))
    }

    async fn samples(&self, ids: &[String]) -> Result<Vec<Sample>, RuntimeError> {
        let samples = ids.iter().cloned().map(|id| {
            let adapter = self.adapter.clone();
            async move { adapter.sample(&id).await }
        });
        let samples = futures::stream::iter(samples).buffer_unordered(CONCURRENT_SAMPLES);
        // Skip containers that have exited in the meantime.
        Ok(samples.filter_map(|sample| std::future::ready(sample.ok().flatten())).collect().await)
    }

    async fn events(&self) -> Result<BoxStream<'static, String>, RuntimeError> {
        self.adapter.negotiate().await?;
        let description = Box::pin(Description::read(&self.adapter, &self.address)).await?;
        description.log_changes(&self.description.read());
        *self.description.write() = description;
        Box::pin(self.repair_network()).await;
        // Clear the cache, because events since the last subscription were missed.
        self.cache.retain(&HashSet::new());
        let cache = Arc::clone(&self.cache);
        let events = self.adapter.events(self.owner.filters(None), label::UID);
        let uids = events.map(move |(id, uid)| {
            cache.invalidate(&id);
            uid
        });
        let is_stale = Arc::clone(&self.network_is_stale);
        let end = futures::stream::poll_fn(move |_| {
            is_stale.store(true, Ordering::Relaxed);
            std::task::Poll::Ready(None)
        });
        Ok(uids.chain(end).boxed())
    }
}

#[cfg(test)]
#[path = "docker_test.rs"]
mod tests;
