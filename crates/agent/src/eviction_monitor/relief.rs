//! Node-pressure eviction: first reclaims exited containers and unused images, then evicts one pod
//! at a time and waits for its resources to be freed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_resources::eviction::pressure::Shortage;
use quorate_resources::eviction::ranking::{self, Candidate};
use quorate_resources::eviction::thresholds::Signal;
use quorate_runtime::{ContainerInfo, Role};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{Monitor, READ_INTERVAL, blocking, uid};
use crate::eviction::Eviction;
use crate::pods::metadata::pod_ref;

/// Grace period for pods evicted under pressure. Honouring their own grace period could exhaust the
/// node.
const GRACE: Duration = Duration::from_secs(1);
/// How long to wait for an evicted pod's resources before the next pod is evicted.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
/// Stop waiting for exited containers to be removed if their count does not drop within this
/// interval.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before the next attempt when no pod could be evicted.
const RETRY_DELAY: Duration = Duration::from_secs(10);

impl Monitor {
    pub(super) async fn relieve_pressure(self: Arc<Self>) {
        let mut shortage = self.shortage.subscribe();
        // Pods already evicted. They are not chosen again, even if they fail to stop.
        let mut evicted = BTreeSet::new();
        loop {
            let Ok(Some(signal)) = shortage.wait_for(Option::is_some).await.map(|s| *s) else {
                return;
            };
            evicted.retain(|uid: &String| self.context.evictions.verdict(uid).is_some());
            // Measuring disk usage is slow, so memory or PID pressure interrupts it.
            let urgent = async {
                let is_urgent = |now: &Option<Signal>| now.is_some_and(|now| !now.is_disk());
                let _ = shortage.wait_for(is_urgent).await;
            };
            tokio::select! {
                () = Box::pin(self.relieve(signal, &mut evicted)) => sleep(READ_INTERVAL).await,
                () = urgent, if signal.is_disk() => {}
            }
        }
    }

    /// Reclaims resources for `signal`, evicting at most one pod.
    async fn relieve(self: &Arc<Self>, signal: Signal, evicted: &mut BTreeSet<String>) {
        if self.is_volume_disk(signal)
            && let Some(archive) = self.context.log_archive.clone()
        {
            blocking(move || archive.shrink()).await;
        }
        if self.is_engine_disk(signal) {
            let _ = timeout(RELEASE_TIMEOUT, self.until_containers_reclaimed()).await;
            self.reclaim_images(signal).await;
        }
        if self.current(signal).await.is_none() {
            return;
        }
        let Some(victim) = self.choose(signal, evicted).await else {
            warn!(signal = signal.name(), "a resource is short, but no pod can be evicted for it");
            return sleep(RETRY_DELAY).await;
        };
        // Check again: the kernel may have killed the culprit while the pods were being measured.
        let Some(shortage) = self.current(signal).await else { return };
        let (message, pod) = (ranking::message(&victim, shortage), pod_ref(&victim.pod));
        warn!(%pod, signal = signal.name(), "evicting pod because of node pressure");
        self.evict(&pod.uid, Eviction { message, grace: Some(GRACE), node_pressure: true });
        evicted.insert(pod.uid.clone());
        if timeout(RELEASE_TIMEOUT, self.until_released(&victim.pod, signal)).await.is_err() {
            warn!(%pod, "an evicted pod did not release its resources in time");
        }
    }

    async fn current(self: &Arc<Self>, signal: Signal) -> Option<Shortage> {
        self.shortages().await.into_iter().find(|shortage| shortage.signal == signal)
    }

    /// Waits for the pod workers to remove exited containers. They may keep some, so the wait ends
    /// as soon as the count stops dropping.
    async fn until_containers_reclaimed(&self) {
        let mut before = usize::MAX;
        while let Ok(records) = self.context.runtime.list(None).await {
            let ended = records.iter().filter(|record| record.ended()).count();
            if ended == 0 || ended >= before {
                return;
            }
            before = ended;
            sleep(RECLAIM_INTERVAL).await;
        }
    }

    async fn reclaim_images(self: &Arc<Self>, signal: Signal) {
        for image in self.context.pulled.unused(&self.needed_images()).await {
            if self.current(signal).await.is_none() {
                return;
            }
            self.context.pulled.remove(&image).await;
        }
    }

    async fn choose(
        self: &Arc<Self>,
        signal: Signal,
        evicted: &BTreeSet<String>,
    ) -> Option<Candidate> {
        let records = self.context.runtime.list(None).await.ok()?;
        let mut candidates = Vec::new();
        for pod in self.live_pods() {
            if !evicted.contains(uid(&pod)) {
                let usage = self.usage(&pod, &records, signal).await;
                candidates.push(Candidate { pod, usage });
            }
        }
        ranking::victim(candidates, signal)
    }

    /// Completes once the pod has stopped, and either the pressure is gone or the pod has released
    /// the resource.
    async fn until_released(self: &Arc<Self>, pod: &Arc<Pod>, signal: Signal) {
        let runs = |r: &ContainerInfo| r.role != Role::Sandbox && r.is_running();
        loop {
            sleep(READ_INTERVAL).await;
            let Ok(records) = self.context.runtime.list(Some(uid(pod))).await else { continue };
            if records.iter().any(runs) {
                continue;
            }
            let holds = if signal.is_disk() {
                let (monitor, pod) = (Arc::clone(self), Arc::clone(pod));
                records.iter().any(|record| record.role != Role::Sandbox)
                    || blocking(move || monitor.has_volume_data(&pod)).await
            } else {
                self.usage(pod, &records, signal).await > 0
            };
            if !holds || self.current(signal).await.is_none() {
                return;
            }
        }
    }
}
