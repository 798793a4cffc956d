//! Why a fault is refused, or ends early.

use std::io;

use quorate_network::command::CommandError;
use quorate_objects::fault::{CONFIRM_TIMEOUT, FaultKind};
use quorate_runtime::RuntimeError;

#[derive(Debug, thiserror::Error)]
pub enum FaultError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("{0}")]
    UnknownKind(String),
    /// The line that the fault's process printed.
    #[error("{0}")]
    Reported(String),
    #[error("failed to run nft: {}", .0.to_string().lines().next().unwrap_or_default())]
    Nftables(#[source] Box<Self>),
    #[error("no master has a valid URL")]
    NoMasters,
    #[error("no master with a quorum answered for {CONFIRM_TIMEOUT:?}")]
    NoQuorum,
    #[error("the pod has stopped, or the agent is not root")]
    NoNamespace,
    #[error("its process on the machine has died")]
    Died,
    #[error("it was stopped before it started")]
    Stopped,
    #[error("its process on the machine was told to exit")]
    Terminated,
    #[error("failed to inspect the master: {source}")]
    InspectMaster { source: io::Error },
    #[error("failed to restart the master: {source}")]
    RestartMaster { source: io::Error },
    #[error("it has {limit} active faults, which is the limit")]
    TooMany { limit: usize },
    #[error("the fault's token is invalid")]
    InvalidToken,
    #[error("failed to record the fault: {source}")]
    Record { source: io::Error },
    #[error(
        "{scope} faults are not enabled on it{detail}; add QUORATE_ALLOW_FAULTS=node,master to its \
         /etc/quorate/machine.env and restart quorate-agent, or set that variable for `quorate up`"
    )]
    NotEnabled { scope: &'static str, detail: &'static str },
    #[error("failed to start the fault's process: {source}")]
    Spawn { source: io::Error },
    #[error("no pipe to the process")]
    NoPipe,
    #[error("the fault's process did not start; see the agent's log")]
    NotStarted,
    #[error("failed to find the container's cgroup")]
    NoContainerCgroup,
    #[error("{kind} needs an agent that runs as root")]
    NeedsRoot { kind: FaultKind },
    #[error("faults need a Docker daemon on the agent's machine")]
    RemoteEngine,
    #[error("pod {pod} is not running")]
    PodNotRunning { pod: String },
    #[error("pod {pod} has no running container {name:?}")]
    ContainerNotRunning { pod: String, name: String },
    #[error("pod {pod} has hostNetwork, so {kind} would hit the whole machine")]
    HostNetwork { pod: String, kind: FaultKind },
    #[error("the pod has no cgroup that would contain the load")]
    NoPodCgroup,
    #[error(
        "pod {pod} has no memory limit, so the load would take the machine's memory; set \
         resources.limits.memory in all its containers"
    )]
    NoMemoryLimit { pod: String },
    #[error("{kind} is not carried out by a node")]
    NotForNodes { kind: FaultKind },
    #[error("master {name} does not run there as quorate-master.service, or beside the agent")]
    MasterNotFound { name: String },
    #[error("{url} has no port")]
    NoPort { url: String },
    #[error("failed to resolve {url}: {source}")]
    Resolve { url: String, source: io::Error },
}
