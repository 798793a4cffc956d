//! Internal events, which background tasks send to the agent's main loop.

use quorate_proto::v1;
use quorate_runtime::{ComposeVolumes, ContainerInfo};

use crate::eviction_monitor::Notice;

pub(crate) enum InternalEvent {
    /// A container of the pod with this uid changed.
    Pod(String),
    /// Runtime events may have been missed, so all pods must be resynced.
    Resync,
    /// Runtime health: `None` if the runtime responds, otherwise the error.
    Runtime(Option<String>),
    /// The runtime's name and version in `nodeInfo` format, sent after each reconnection.
    RuntimeVersion(String),
    BinaryReplaced(bool),
    ResticMissing(bool),
    HasAddressCommand(bool),
    /// The Docker Compose volumes found on the node.
    ComposeVolumes(ComposeVolumes),
    /// All containers on the node, listed for orphan cleanup.
    Containers(Vec<ContainerInfo>),
    /// Resource usage of the node and its containers.
    Usage(v1::UsageReport),
    /// The signing key for service account tokens has changed.
    TokenKeyChanged,
    /// A decision of the eviction monitor.
    Eviction(Notice),
    /// A drill's drain has begun or ended.
    Drain(Option<String>),
}
