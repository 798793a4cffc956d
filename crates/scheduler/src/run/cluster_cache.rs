//! Cluster cache: keeps the scheduler's snapshot and queue in sync with the registry's watch cache.
//! [`Standby`] does this on masters that are not the leader, so that a new leader can schedule at
//! once.

use std::convert::Infallible;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::select_all;
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::{Kind, Selector, kinds, pod};
use quorate_registry::{EventKind, ObjectEvent, ObjectWatcher, Registry, RegistryError};

use super::SchedulerOptions;
use super::observe::ClusterChanges;
use crate::queue::Queue;
use crate::snapshot::ClusterSnapshot;

/// Maximum number of events of one kind that are applied before yielding to other work.
const EVENT_BATCH_SIZE: usize = 1024;
/// How often a standby catches up with the watch cache. Objects that change several times in
/// between are processed once. A new leader closes the gap in milliseconds, and the cache's history
/// holds ten times what three masters can write in this interval.
const STANDBY_SYNC_INTERVAL: Duration = Duration::from_millis(500);

/// The cluster as the watch cache shows it, plus the scheduler's own unconfirmed decisions.
pub(super) struct ClusterCache {
    registry: Registry,
    /// This scheduler's `schedulerName`.
    name: String,
    pub(super) snapshot: ClusterSnapshot,
    pub(super) queue: Queue,
    watchers: Vec<ObjectWatcher>,
}

impl ClusterCache {
    /// Lists and starts watching all kinds that the scheduler needs.
    ///
    /// # Errors
    /// If the watch cache is not synced, or a watcher has fallen too far behind.
    pub async fn start(
        registry: &Registry,
        options: &SchedulerOptions,
    ) -> Result<Self, RegistryError> {
        // List pods last, so that the objects they refer to are known. All bound pods must be
        // loaded before scheduling starts.
        let kinds = watched_kinds().into_iter().chain([&kinds::POD]);
        let watch =
            |kind: &'static Kind| registry.watch(Some(kind), None, Selector::everything(), 0);
        let mut watchers = kinds.map(watch).collect::<Result<Vec<_>, _>>()?;
        let mut cluster_cache = Self {
            registry: registry.clone(),
            name: options.name.clone(),
            snapshot: ClusterSnapshot::new(),
            queue: Queue::new(options.back_off_first, options.back_off_longest),
            watchers: Vec::new(),
        };
        for watcher in &mut watchers {
            cluster_cache.read_list(watcher).await?;
        }
        cluster_cache.watchers = watchers;
        Ok(cluster_cache)
    }

    async fn read_list(&mut self, watcher: &mut ObjectWatcher) -> Result<(), RegistryError> {
        for number in 1_usize.. {
            let event = watcher.next().await?;
            if event.kind == EventKind::Bookmark {
                break;
            }
            self.observe(&event, &mut ClusterChanges::default());
            if number % EVENT_BATCH_SIZE == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Waits for the next watch event. Cancel-safe.
    ///
    /// # Errors
    /// As [`ClusterCache::start`]. The cache is then stale and must be rebuilt.
    pub async fn next(&mut self) -> Result<ObjectEvent, RegistryError> {
        let events = self.watchers.iter_mut().map(|watcher| watcher.next().boxed());
        select_all(events).await.0
    }

    /// Applies the pending events without blocking, up to a batch per kind. Returns how many it
    /// read.
    ///
    /// # Errors
    /// As [`ClusterCache::next`].
    pub fn drain(&mut self, seen: &mut ClusterChanges) -> Result<usize, RegistryError> {
        let mut watchers = std::mem::take(&mut self.watchers);
        let mut taken = 0;
        for watcher in &mut watchers {
            for _ in 0..EVENT_BATCH_SIZE {
                let Some(event) = watcher.next().now_or_never() else { break };
                let event = event?;
                taken += 1;
                if !self.is_overtaken(&event) {
                    self.observe(&event, seen);
                }
            }
        }
        self.watchers = watchers;
        Ok(taken)
    }

    /// Applies all pending events. Cancel-safe.
    ///
    /// # Errors
    /// As [`ClusterCache::next`].
    pub async fn catch_up(&mut self) -> Result<(), RegistryError> {
        while self.drain(&mut ClusterChanges::default())? > 0 {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Whether a later event for the same object supersedes this one.
    fn is_overtaken(&self, event: &ObjectEvent) -> bool {
        let Some(object) = event.object.as_ref().filter(|_| event.kind != EventKind::Deleted)
        else {
            return false;
        };
        let now = self.registry.cache().get(object.kind, object.namespace(), object.name());
        now.is_none_or(|now| now.revision > object.revision)
    }

    /// Whether this scheduler should place the pod: it is assigned to it, active and not gated.
    pub(super) fn is_ours(&self, object: &Pod) -> bool {
        let gates = object.spec.as_ref().and_then(|s| s.scheduling_gates.as_deref());
        self.scheduler_of(object) == self.name
            && gates.unwrap_or_default().is_empty()
            && pod::is_active(object)
    }

    pub(super) fn scheduler_of<'a>(&'a self, object: &'a Pod) -> &'a str {
        let name = object.spec.as_ref().and_then(|s| s.scheduler_name.as_deref());
        name.filter(|name| !name.is_empty()).unwrap_or(&self.name)
    }
}

/// A snapshot of the cluster as the watch cache shows it now, for trying out decisions.
///
/// # Errors
/// If the watch cache is not synced.
pub async fn load_snapshot(
    registry: &Registry,
    options: &SchedulerOptions,
) -> Result<ClusterSnapshot, RegistryError> {
    Ok(ClusterCache::start(registry, options).await?.snapshot)
}

/// A warm standby scheduler. It tracks the cluster before its master becomes the leader, so that
/// scheduling can start without first listing all pods.
pub struct Standby {
    pub(super) registry: Registry,
    pub(super) options: SchedulerOptions,
    pub(super) cluster_cache: Option<ClusterCache>,
}

impl Standby {
    /// Creates a standby with an empty cache.
    #[must_use]
    pub fn new(registry: Registry, options: SchedulerOptions) -> Self {
        Self { registry, options, cluster_cache: None }
    }

    /// Syncs periodically with the watch cache for as long as it is polled. Cancel-safe.
    pub async fn follow(&mut self) -> Infallible {
        // A master that has just started or lost leadership has more urgent work.
        tokio::time::sleep(STANDBY_SYNC_INTERVAL / 2).await;
        loop {
            quorate_host::tick(STANDBY_SYNC_INTERVAL).await;
            if let Err(error) = self.step().await {
                // Debug level only: nothing waits for the standby, and the cache may not be synced
                // yet.
                tracing::debug!(%error, "failed to sync standby scheduler; relisting");
                self.cluster_cache = None;
            }
        }
    }

    pub(super) async fn step(&mut self) -> Result<(), RegistryError> {
        match &mut self.cluster_cache {
            None => {
                self.cluster_cache = Some(ClusterCache::start(&self.registry, &self.options).await?)
            }
            Some(cluster_cache) => cluster_cache.catch_up().await?,
        }
        Ok(())
    }
}

/// The kinds besides pods that the scheduler watches; nodes last.
fn watched_kinds() -> [&'static Kind; 10] {
    [
        &kinds::NAMESPACE,
        &kinds::PRIORITY_CLASS,
        &kinds::STORAGE_CLASS,
        &kinds::CSI_DRIVER,
        &kinds::CSI_NODE,
        &kinds::CSI_STORAGE_CAPACITY,
        &kinds::PERSISTENT_VOLUME,
        &kinds::PERSISTENT_VOLUME_CLAIM,
        &kinds::POD_DISRUPTION_BUDGET,
        &kinds::NODE,
    ]
}
