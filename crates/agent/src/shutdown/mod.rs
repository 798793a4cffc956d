//! Graceful node shutdown: takes the pods out of service and stops them in order, before the machine
//! or its container runtime goes down.
//!
//! `control.rs` receives the request, `sequence.rs` advances the [`Phase`], and each pod's worker
//! stops its own containers. The state is in memory only, so a new agent always runs its pods.

mod control;
mod sequence;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::control::serve;
pub use self::control::{ShutdownRequest, request_shutdown};

/// The default limit for a whole shutdown.
pub const DEFAULT_SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(300);

/// How far a shutdown has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// There is none.
    #[default]
    Running,
    /// Traffic leaves the node and replacements start. No pod is started or stopped.
    Draining,
    /// Pods of at most this priority are stopped, by the deadline.
    Stopping { priority: i32, deadline: Instant },
    /// The sequence has ended. No pod runs.
    Stopped,
}

impl Phase {
    /// By when a pod of this priority must have stopped; `None` while it may run.
    #[must_use]
    pub fn deadline(self, own: i32) -> Option<Instant> {
        match self {
            Self::Stopping { priority, deadline } if own <= priority => Some(deadline),
            Self::Stopped => Some(Instant::now()),
            _ => None,
        }
    }
}

/// The state that the sequence, the pod workers and the agent's loop share.
#[derive(Debug, Default)]
pub struct Shutdown {
    phase: watch::Sender<Phase>,
    /// The agent has a session with a leader.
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

    fn has_leader(&self) -> bool {
        self.has_leader.load(Ordering::Relaxed)
    }

    /// Lets pods run again, if the sequence has ended.
    pub fn resume(&self) {
        if self.phase() == Phase::Stopped {
            tracing::info!("node shutdown ended; starting pods");
            self.set(Phase::Running);
        }
    }

    /// Returns when it is the turn of the pods of this priority.
    pub async fn turn(&self, priority: i32) {
        // The sender is `self`, so the channel stays open.
        let _ = self.subscribe().wait_for(|phase| phase.deadline(priority).is_some()).await;
    }
}

/// A pod's place in the order: the lowest stops first.
#[must_use]
pub fn priority(pod: &Pod) -> i32 {
    pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0)
}
