//! The interface of a system under test, and the sizes of nodes and pods that all systems use.

use std::fmt;
use std::time::Duration;

use anyhow::Result;

use super::http::Client;

/// Timeout of each phase of the benchmark.
pub const PHASE_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for a control plane to start serving.
pub const STARTUP_TIMEOUT: Duration = Duration::from_secs(180);

pub const NODE_CPUS: usize = 16;
pub const NODE_MEMORY_MIB: usize = 64 << 10;
pub const NODE_PODS: usize = 110;
pub const POD_MILLICPUS: usize = 100;
pub const POD_MEMORY_MIB: usize = 64;
/// The pods' image. Nothing pulls or runs it.
pub const IMAGE: &str = "bench:1";

/// One of the three control-plane machines.
pub struct Master {
    pub api: Client,
    /// All processes of the machine.
    pub pids: Vec<i32>,
}

/// A stage in the life of a pod.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    Bound,
    Running,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bound => "bound",
            Self::Running => "running",
        })
    }
}

/// The requests about pods.
pub trait PodApi {
    /// Creates a pod. Repeating the call creates no second one.
    async fn create(api: &Client, name: &str) -> Result<()>;
    /// Whether the pod has a node.
    async fn is_bound(api: &Client, name: &str) -> Result<bool>;
    /// Whether no pod is short of `stage`. The call is cheap enough for polling.
    async fn all_reached(api: &Client, stage: Stage) -> Result<bool>;
    /// The number of pods that have a node, from a full list.
    async fn count_bound(api: &Client) -> Result<usize>;
}

/// A control plane of three masters. Dropping it stops its processes and removes its data.
pub trait ControlPlane {
    type Pods: PodApi;
    /// The stages that pods reach on this system's simulated nodes.
    const STAGES: &[Stage];

    fn masters(&self) -> &[Master];
    /// Waits until all masters serve and one leads.
    async fn wait_ready(&mut self) -> Result<()>;
    /// Adds simulated nodes, and waits until all are schedulable.
    async fn add_nodes(&mut self, count: usize) -> Result<()>;

    /// Sets the nice value of the process that simulates the nodes, if there is one.
    fn renice_nodes(&self, _nice: i32) -> Result<()> {
        Ok(())
    }
    /// The index of the master that leads both the store and the scheduler.
    async fn leader(&self) -> Result<usize>;
    /// The ends of the logs, for error messages.
    async fn logs(&self) -> String;
}
