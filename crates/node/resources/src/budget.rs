//! A node's capacity, and the part of it that pods may use.

/// Amounts of the resources that pods request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amounts {
    pub cpu_millis: i64,
    pub memory_bytes: i64,
    /// Ephemeral storage; 0 on a node without a disk.
    pub ephemeral_bytes: i64,
}

/// The capacity and allocatable resources that the node reports in its status.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeResources {
    pub capacity: Amounts,
    /// The amounts that pods may request.
    pub allocatable: Amounts,
}

/// The node's reported resources, and the cgroup limits derived from them.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    pub node: NodeResources,
    /// Memory limit of all pods together, in bytes.
    pub memory_limit: i64,
    /// PID limit of all pods together; `None` means no limit.
    pub pids: Option<i64>,
    /// PID limit of each pod; `None` means no limit.
    pub pod_pids: Option<i64>,
}
