//! Eviction monitor. Eviction signals are read in a separate task, so that neither a slow disk
//! measurement nor a hung engine delays the node's conditions.

mod relief;
mod storage;
mod usage;

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::{pod, pushed_image, volume_access};
use quorate_resources::ballast;
use quorate_resources::eviction::pressure::{self, History, Pressure, Reading, Shortage};
use quorate_resources::eviction::thresholds::Signal;
use quorate_resources::storage::{Filesystem, filesystem};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::eviction::images::is_fuller_than;
use crate::eviction::{Eviction, EvictionOptions};
use crate::images::Pushed;
use crate::pods::context::Context;

const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks of the image garbage collection thresholds.
const IMAGE_GC_INTERVAL: Duration = Duration::from_secs(60);

/// A request from the monitor to the agent's main loop.
pub enum Notice {
    /// Report these pressure conditions in the node's status.
    Pressure(Pressure),
    /// Wake the worker of the pod with this uid.
    Wake(String),
    WakeAll,
}

struct Monitor {
    context: Arc<Context>,
    options: EvictionOptions,
    data_dir: PathBuf,
    /// The engine's directory, if it is on this machine.
    engine_dir: Option<PathBuf>,
    /// Whether `data_dir` and `engine_dir` are on the same file system.
    one_disk: bool,
    notices: mpsc::UnboundedSender<Notice>,
    /// The most urgent signal that was below its threshold at the last reading.
    shortage: watch::Sender<Option<Signal>>,
}

/// Starts the monitor's tasks, unless the node has no data directory. Must be called before the
/// first assignments from a master are applied.
pub fn start<E: Send + 'static>(
    context: Arc<Context>,
    options: &EvictionOptions,
    out: mpsc::Sender<E>,
    wrap: fn(Notice) -> E,
    cancel: &CancellationToken,
) {
    let Some(data_dir) = context.data_dir.clone() else { return };
    let engine_dir = context.host.root_dir.clone().filter(|_| context.host.local);
    let device = |path: &Path| std::fs::metadata(path).ok().map(|found| found.dev());
    let one_disk = engine_dir.as_deref().is_some_and(|dir| device(dir) == device(&data_dir));
    let (notices, mut received) = mpsc::unbounded_channel();
    let (options, shortage) = (options.clone(), watch::Sender::new(None));
    let monitor =
        Arc::new(Monitor { context, options, data_dir, engine_dir, one_disk, notices, shortage });
    if monitor.engine_disk().is_none() {
        warn!("cannot measure the container engine's disk; its space is not protected");
    }
    let exempt = monitor.load_exempt_pods();
    spawn(cancel, Arc::clone(&monitor).watch_signals());
    spawn(cancel, Arc::clone(&monitor).relieve_pressure());
    spawn(cancel, Arc::clone(&monitor).enforce_limits(exempt));
    if let Some(archive) = monitor.context.log_archive.clone() {
        spawn(cancel, archive.expire());
    }
    spawn(cancel, monitor.collect_images());
    spawn(cancel, async move {
        while let Some(notice) = received.recv().await {
            let _ = out.send(wrap(notice)).await;
        }
    });
}

fn spawn(cancel: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(cancel.clone().run_until_cancelled_owned(task));
}

/// Runs `work` on the blocking thread pool. Returns the default value if it panics.
async fn blocking<T: Default + Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    quorate_host::spawn_blocking(work).await.unwrap_or_default()
}

fn uid(object: &Pod) -> &str {
    object.metadata.uid.as_deref().unwrap_or_default()
}

impl Monitor {
    async fn watch_signals(self: Arc<Self>) {
        let (mut history, mut reported) = (History::default(), Pressure::default());
        loop {
            let shortages = self.shortages().await;
            let pressure = history.update(&shortages, Instant::now());
            let reclaim = shortages.iter().any(|short| self.is_engine_disk(short.signal));
            let reclaimed = self.context.evictions.set_pressure(pressure.clone(), reclaim);
            if reclaim && !reclaimed {
                self.notify(Notice::WakeAll);
            }
            if pressure != reported {
                info!(?pressure, "node pressure changed");
                reported = pressure.clone();
                self.notify(Notice::Pressure(pressure));
            }
            self.shortage.send_replace(shortages.first().map(|short| short.signal));
            tokio::time::sleep(READ_INTERVAL).await;
        }
    }

    /// Reads all signals and returns those below their thresholds.
    async fn shortages(self: &Arc<Self>) -> Vec<Shortage> {
        let monitor = Arc::clone(self);
        blocking(move || pressure::shortages(&monitor.readings(), &monitor.options.hard)).await
    }

    fn readings(&self) -> Vec<Reading> {
        let mut readings = Vec::new();
        let mut add = |signal, available, capacity| {
            readings.push(Reading { signal, available, capacity });
        };
        let log_disk = self.context.host.log_dir.as_deref().and_then(|dir| filesystem(dir).ok());
        for (disk, bytes, inodes) in [
            (filesystem(&self.data_dir).ok(), Signal::NodeBytes, Signal::NodeInodes),
            (self.engine_disk(), Signal::ImageBytes, Signal::ImageInodes),
            (log_disk, Signal::ImageBytes, Signal::ImageInodes),
        ] {
            let Some(disk) = disk else { continue };
            add(bytes, disk.available, disk.capacity);
            add(inodes, disk.inodes_free, disk.inodes);
        }
        // The pods of a remote engine use neither this machine's memory nor its process ids.
        if self.context.host.local {
            let machine = self.context.cgroups.machine_usage();
            add(Signal::Memory, machine.memory_available, machine.memory_capacity);
            add(Signal::Pids, machine.max_pids.saturating_sub(machine.pids), machine.max_pids);
            if let Some(pods) = self.context.cgroups.all_pods().and_then(|all| all.usage().ok())
                && let Some(limit) = pods.memory_limit
            {
                add(Signal::Memory, limit.saturating_sub(pods.working_set_bytes), limit);
            }
        }
        readings
    }

    fn engine_disk(&self) -> Option<Filesystem> {
        filesystem(self.engine_dir.as_deref()?).ok()
    }

    /// Whether the signal measures the disk that holds images, writable layers and logs.
    fn is_engine_disk(&self, signal: Signal) -> bool {
        matches!(signal, Signal::ImageBytes | Signal::ImageInodes)
            || (self.one_disk && signal.is_disk())
    }

    /// Whether the signal measures the disk that holds emptyDir volumes.
    fn is_volume_disk(&self, signal: Signal) -> bool {
        matches!(signal, Signal::NodeBytes | Signal::NodeInodes)
            || (self.one_disk && signal.is_disk())
    }

    async fn collect_images(self: Arc<Self>) {
        let (high, low) = (self.options.image_gc_high_percent, self.options.image_gc_low_percent);
        loop {
            if self.context.host.local {
                let monitor = Arc::clone(&self);
                blocking(move || ballast::keep(&monitor.data_dir, &monitor.context.disk)).await;
            }
            let is_short = self.context.pulled.take_shortage() && high < 100;
            if is_short || self.engine_disk_exceeds(high).await {
                for image in self.context.pulled.unused(&self.needed_images()).await {
                    if !is_short && !self.engine_disk_exceeds(low).await {
                        break;
                    }
                    self.context.pulled.remove(&image).await;
                }
            }
            self.context.pulled.save().await;
            tokio::time::sleep(IMAGE_GC_INTERVAL).await;
        }
    }

    async fn engine_disk_exceeds(self: &Arc<Self>, percent: u8) -> bool {
        let monitor = Arc::clone(self);
        blocking(move || monitor.engine_disk().is_some_and(|d| is_fuller_than(d, percent))).await
    }

    /// The images of pods that may still start a container.
    fn needed_images(&self) -> BTreeSet<String> {
        let pods = self.live_pods();
        let specs = pods.iter().filter_map(|object| object.spec.as_ref());
        let containers =
            specs.flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
        let mut names: BTreeSet<String> = containers.filter_map(|it| it.image.clone()).collect();
        names.insert(volume_access::HOLDER_IMAGE.to_owned());
        for object in &pods {
            let Some(catalog) = self.context.objects.read().image_catalog(object) else { continue };
            let pushed =
                pushed_image::references(object).filter_map(|it| Pushed::resolve(&catalog, it));
            names.extend(pushed.map(|image| image.local_name()));
        }
        names
    }

    /// The assigned pods that are not in a terminal phase.
    fn live_pods(&self) -> Vec<Arc<Pod>> {
        let objects = self.context.objects.read();
        objects.pods().filter(|object| !pod::is_terminal(object)).cloned().collect()
    }

    fn evict(&self, uid: &str, eviction: Eviction) {
        self.context.evictions.evict(uid, eviction);
        self.notify(Notice::Wake(uid.to_owned()));
    }

    fn notify(&self, notice: Notice) {
        // Fails only while the agent shuts down.
        let _ = self.notices.send(notice);
    }
}
