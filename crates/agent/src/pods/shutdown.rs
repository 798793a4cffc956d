//! The phase of a graceful node shutdown, which tells each worker when to stop its pod.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use k8s_openapi::api::core::v1::Pod;
use quorate_csi::REGISTRY_DIR;
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// No shutdown is in progress.
    #[default]
    Running,
    /// Traffic is moving off the node and replacement pods are starting elsewhere. No local pod is
    /// started or stopped.
    Draining,
    /// Pods with at most this priority must stop by the deadline.
    Stopping { priority: i32, deadline: Instant },
    /// The shutdown sequence has finished, and no pod may run.
    Stopped,
}

impl Phase {
    /// The deadline by which a pod with priority `own` must stop; `None` while it may keep running.
    #[must_use]
    pub fn deadline(self, own: i32) -> Option<Instant> {
        match self {
            Self::Stopping { priority, deadline } if own <= priority => Some(deadline),
            Self::Stopped => Some(Instant::now()),
            _ => None,
        }
    }
}

/// Shutdown state shared by the sequence, the pod workers and the agent's main loop.
#[derive(Debug, Default)]
pub struct Shutdown {
    phase: watch::Sender<Phase>,
    has_leader: AtomicBool,
}

impl Shutdown {
    #[must_use]
    pub fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    pub fn set(&self, phase: Phase) {
        self.phase.send_if_modified(|old| std::mem::replace(old, phase) != phase);
    }

    pub fn set_has_leader(&self, has_leader: bool) {
        self.has_leader.store(has_leader, Ordering::Relaxed);
    }

    pub fn has_leader(&self) -> bool {
        self.has_leader.load(Ordering::Relaxed)
    }

    /// Lets pods run again. Does nothing unless the shutdown sequence has finished.
    pub fn resume(&self) {
        if self.phase() == Phase::Stopped {
            tracing::info!("node shutdown ended; starting pods");
            self.set(Phase::Running);
        }
    }

    /// Waits until pods of this priority must stop.
    pub async fn turn(&self, priority: i32) {
        // Cannot fail: `self` holds the sender, so the channel stays open.
        let _ = self.subscribe().wait_for(|phase| phase.deadline(priority).is_some()).await;
    }
}

/// A pod's shutdown priority. The lowest stops first, and CSI drivers last, because they unmount the
/// volumes of the others.
#[must_use]
pub fn priority(pod: &Pod) -> i32 {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut host_paths = volumes.filter_map(|volume| volume.host_path.as_ref());
    if host_paths.any(|host| Path::new(&host.path).ends_with(REGISTRY_DIR)) {
        return i32::MAX;
    }
    pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0)
}
