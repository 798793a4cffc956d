//! The kinds of faults in chaos drills, and their limits.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

pub const MAX_DURATION: Duration = Duration::from_mins(10);
/// Limit on the concurrent faults of a namespace. Each affects one pod.
pub const MAX_PER_NAMESPACE: usize = 50;
pub const MAX_PEERS: usize = 500;
pub const MAX_THREADS: u32 = 64;
/// A machine heals a fault that no quorum has confirmed for this long.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

/// The node condition that is true during a [`FaultKind::DrainNode`], and the taint that it causes.
pub const DRAIN_CONDITION: &str = "DrillDrain";
pub const DRAIN_TAINT: &str = "quorate.dev/drill-drain";

/// What a fault is aimed at. Each scope has its own permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Pod,
    Node,
    Master,
}

impl Scope {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Pod => "pod",
            Self::Node => "node",
            Self::Master => "master",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    DeletePod,
    KillPod,
    PausePod,
    CpuPressure,
    MemoryPressure,
    DiskPressure,
    PacketLoss,
    Partition,
    DnsFailure,
    CutNode,
    DrainNode,
    KillMaster,
    PauseMaster,
    CutMaster,
}

impl FaultKind {
    pub const ALL: [Self; 14] = [
        Self::DeletePod,
        Self::KillPod,
        Self::PausePod,
        Self::CpuPressure,
        Self::MemoryPressure,
        Self::DiskPressure,
        Self::PacketLoss,
        Self::Partition,
        Self::DnsFailure,
        Self::CutNode,
        Self::DrainNode,
        Self::KillMaster,
        Self::PauseMaster,
        Self::CutMaster,
    ];

    /// The name in plans and in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DeletePod => "delete-pod",
            Self::KillPod => "kill-pod",
            Self::PausePod => "pause-pod",
            Self::CpuPressure => "cpu-pressure",
            Self::MemoryPressure => "memory-pressure",
            Self::DiskPressure => "disk-pressure",
            Self::PacketLoss => "packet-loss",
            Self::Partition => "partition",
            Self::DnsFailure => "dns-failure",
            Self::CutNode => "cut-node",
            Self::DrainNode => "drain-node",
            Self::KillMaster => "kill-master",
            Self::PauseMaster => "pause-master",
            Self::CutMaster => "cut-master",
        }
    }

    #[must_use]
    pub fn scope(self) -> Scope {
        match self {
            Self::CutNode | Self::DrainNode => Scope::Node,
            Self::KillMaster | Self::PauseMaster | Self::CutMaster => Scope::Master,
            _ => Scope::Pod,
        }
    }

    /// Whether it happens once, and so has no duration.
    #[must_use]
    pub fn is_instant(self) -> bool {
        matches!(self, Self::DeletePod | Self::KillPod | Self::KillMaster)
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|kind| kind.name() == text).ok_or_else(|| {
            let start: String = text.chars().take(40).collect();
            format!("unknown fault {start:?}; use one of {}", Self::ALL.map(Self::name).join(", "))
        })
    }
}
