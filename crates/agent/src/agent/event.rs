//! Internal events, which background tasks send to the agent's main loop.

use quorate_proto::v1;

use crate::eviction::monitor::Notice;
use crate::runtime::{ComposeVolumes, ContainerInfo};

/// An event from a background task.
pub(crate) enum InternalEvent {
    /// A container of the pod with this uid changed.
    Pod(String),
    /// The runtime's events may have gaps: look at everything.
    Resync,
    /// The runtime answers, or why not.
    Runtime(Option<String>),
    /// The runtime's name and version, as `nodeInfo` has them, after each reconnection.
    RuntimeVersion(String),
    /// Docker Compose's volumes on the node.
    ComposeVolumes(ComposeVolumes),
    /// All containers of the node, to find orphans.
    Containers(Vec<ContainerInfo>),
    /// What the node and its containers use.
    Usage(v1::UsageReport),
    /// A new key signs service account tokens.
    TokenKeyChanged,
    /// A decision of the eviction monitor.
    Eviction(Notice),
}
