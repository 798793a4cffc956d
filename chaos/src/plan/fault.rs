//! Fault types that a plan can contain, their targets, and what each requires of the cluster.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::damage::{DamageKind, FileClass};

/// A group of faults, named for what the cluster must support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Capability {
    /// Kill, terminate and pause processes.
    Processes,
    /// Partition and slow down the network.
    Network,
    /// Inject power loss, I/O errors and corruption into masters' disks.
    Disks,
    /// Remove, add and replace masters.
    Members,
    /// Kill agents, with or without their containers.
    Nodes,
    /// Delete pods and drain nodes.
    Pods,
    /// Kill and pause the Docker daemons of nodes on simulated hosts.
    Docker,
    /// Skew clocks; needs a binary built with the fault-injection feature.
    Clock,
    /// Make operator mistakes on a cluster installed with `init` and `join`.
    Operators,
    /// Cut off, reboot and kill whole machines. Random plans do not have these faults.
    #[value(skip)]
    Machines,
}

impl Capability {
    /// Its name, and what gives it to a cluster.
    pub(super) fn remedy(self) -> String {
        let remedy = match self {
            Self::Processes => "with --cluster: --allow processes",
            Self::Network => "neither --cluster nor --no-links",
            Self::Disks => "not available with --cluster",
            Self::Members => "--masters 3 or more, without --cluster",
            Self::Nodes => "--nodes or --hollow; with --cluster: --allow nodes",
            Self::Pods => "--nodes or --hollow; with --cluster: --allow pods",
            Self::Docker => "--nodes with --own-docker",
            Self::Clock => "no --cluster, and a binary built with the feature fault-injection",
            Self::Operators => "--installed, with --masters 3 or more",
            Self::Machines => "a plan with only machine faults",
        };
        format!("{} ({remedy})", format!("{self:?}").to_lowercase())
    }
}

/// The fault groups that a cluster supports.
pub type Capabilities = std::collections::BTreeSet<Capability>;

/// Selects the processes that a fault targets. It is resolved when the fault is injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Selector {
    Leader,
    /// One that does not.
    Follower,
    Any,
    /// So many that the rest is no majority.
    Majority,
    All,
    /// The agent of any node.
    Node,
    /// This process: a master or a node.
    #[serde(untagged)]
    Named(String),
}

impl Selector {
    /// Is it a master, or several?
    pub(super) fn is_master(&self) -> bool {
        match self {
            Self::Node => false,
            Self::Named(name) => name.starts_with('m'),
            _ => true,
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("the leader"),
            Self::Follower => f.write_str("a follower"),
            Self::Any => f.write_str("a master"),
            Self::Majority => f.write_str("a majority of the masters"),
            Self::All => f.write_str("all masters"),
            Self::Node => f.write_str("a node"),
            Self::Named(name) => f.write_str(name),
        }
    }
}

/// The other side of a network partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionFrom {
    /// From the other masters only; clients and nodes still reach it.
    Masters,
    /// From clients and nodes only.
    Clients,
    /// From everybody, as if the host's cable were pulled.
    Everybody,
}

/// Which direction is cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// Nothing gets through.
    #[default]
    Both,
    /// It hears nobody, and is heard.
    In,
    /// It is heard by nobody, and hears.
    Out,
}

impl Direction {
    fn preposition(self) -> &'static str {
        match self {
            Self::Both => "to and from",
            Self::In => "to",
            Self::Out => "from",
        }
    }
}

/// What a power cut leaves of writes that were not synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Torn {
    /// Nothing.
    #[default]
    No,
    /// The beginning, up to any byte.
    Prefix,
    /// The beginning, and the whole size: the rest is zeros.
    Zeros,
}

/// How a master is stopped before its disk is damaged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stop {
    /// It runs on, and loses power when the fault is over.
    No,
    /// SIGTERM.
    Terminate,
    /// SIGKILL.
    #[default]
    Kill,
    /// A power cut with torn writes.
    PowerCut,
}

/// The options of [`Fault::Damage`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DamageFault {
    /// The master whose file is damaged.
    pub who: Selector,
    /// How it is stopped.
    #[serde(default)]
    pub stop: Stop,
    /// Whether a minority misses writes first, and the rest is stopped with the victim. The victim
    /// and that minority then start before the others.
    #[serde(default)]
    pub behind: bool,
    /// The class of the file; a random one by default.
    pub file: Option<FileClass>,
    /// What happens to the file; random by default.
    pub how: Option<DamageKind>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// SIGKILL; started again when the fault is over.
    Kill(Selector),
    /// SIGTERM; started again when the fault is over.
    Terminate(Selector),
    /// SIGSTOP, and SIGCONT when the fault is over.
    Pause(Selector),
    /// Repeated SIGSTOPs of 200 to 700 ms. Random plans do not have this fault.
    #[serde(rename_all = "kebab-case")]
    Stall {
        /// The processes, which stall independently of each other.
        who: Selector,
        /// The mean time that a process runs between two stalls.
        run_ms: u64,
    },
    /// Leadership is handed over by the API.
    Transfer,
    /// A network that drops everything.
    Cut {
        who: Selector,
        from: PartitionFrom,
        #[serde(default)]
        direction: Direction,
    },
    /// A network in which two masters do not hear each other, and the third hears both.
    Bridge,
    /// A slow or lossy network between one master and everybody.
    #[serde(rename_all = "kebab-case")]
    Slow {
        who: Selector,
        /// Milliseconds each way.
        delay_ms: u64,
        /// Share of what is lost, 0 to 1, and comes when TCP repeats it.
        #[serde(default)]
        loss: f64,
    },
    /// The power fails: SIGKILL, and what was not synced is gone from the disk.
    PowerCut {
        who: Selector,
        /// How much of what was not synced has reached the disk.
        #[serde(default)]
        torn: Torn,
    },
    /// Every sync of the disk fails with EIO; then the power fails.
    FailSyncs(Selector),
    /// Every write to the disk fails with EIO.
    FailWrites(Selector),
    /// The disk is full: writes fail with ENOSPC.
    #[serde(rename_all = "kebab-case")]
    FullDisk {
        who: Selector,
        /// MiB that are still written before.
        #[serde(default)]
        room_mb: u64,
    },
    /// Every sync of the disk is slow.
    #[serde(rename_all = "kebab-case")]
    SlowDisk {
        who: Selector,
        /// Milliseconds more.
        delay_ms: u64,
    },
    /// A bit of a database flips while its master is down; the master is replaced afterwards.
    FlipBit(Selector),
    /// A file of a master is damaged, and the master must repair itself. Random plans do not have
    /// this fault.
    Damage(DamageFault),
    /// A master finds its disk empty; it is replaced afterwards.
    Wipe(Selector),
    /// A master is removed for good, and a new one is added in its place.
    Replace(Selector),
    /// One more master is added, and removed when the fault is over.
    Grow,
    /// SIGKILL of an agent; its containers run on.
    KillAgent,
    /// An agent and its containers, as by a power cut.
    KillNode,
    /// A node that reaches no master; its pods run on.
    CutNode,
    /// SIGKILL of a node's Docker daemon and containerd; started again when the fault is over.
    KillDocker(Selector),
    /// SIGSTOP of them, and SIGCONT when the fault is over.
    PauseDocker(Selector),
    /// The wall clock of a process jumps, and back when the fault is over.
    #[serde(rename_all = "kebab-case")]
    Clock {
        who: Selector,
        /// Forward, or backward when it is negative.
        by_seconds: i64,
    },
    DeletePod,
    /// A node is emptied, and may be used again afterwards.
    Drain,
    /// A master starts on an empty directory, as when its disk is not mounted; it gets the disk
    /// back when the fault is over.
    EmptyDisk {
        /// Which; `m1` founded the cluster.
        who: Selector,
        /// Are all masters killed, and does this one come back before the others?
        #[serde(default)]
        first: bool,
    },
    /// The data of a master or a node is copied; when the fault is over, it restarts from the copy.
    OldDisk(Selector),
    /// A copy of a node's machine runs at another address.
    CloneNode,
    /// Another machine joins under a node's name, as a node and as a master.
    JoinTwice,
    /// A firewall resets connections between a master and the others.
    Reject {
        who: Selector,
        /// `in`: those to it; `out`: its own.
        #[serde(default)]
        direction: Direction,
    },
    /// All masters are far apart.
    #[serde(rename_all = "kebab-case")]
    Distance {
        /// Between any two.
        round_trip_ms: u64,
    },
    /// A master restarts with other CIDRs than the cluster's, and becomes the leader.
    OtherOptions(Selector),
    /// A master is cut off from the others, and asked for a snapshot.
    CutOffBackup(Selector),
    /// All packets to and from a machine are dropped.
    CutMachine(Selector),
    /// `systemctl reboot`, with no command beforehand.
    RebootMachine(Selector),
    /// A machine loses power, and boots when the fault is over.
    KillMachine(Selector),
}

/// The longest round trip between masters at which the default timers keep a leader.
const STABLE_ROUND_TRIP_MS: u64 = 100;

impl Fault {
    /// Do masters alone suffer?
    #[must_use]
    pub fn spares_nodes(&self) -> bool {
        match self {
            Self::Kill(who) | Self::Terminate(who) | Self::Pause(who) | Self::Stall { who, .. } => {
                who.is_master()
            }
            // Nothing on a node has a reason to notice.
            Self::Clock { .. } => true,
            Self::CutMachine(_) | Self::RebootMachine(_) | Self::KillMachine(_) => false,
            _ => {
                let needs = self.needs();
                !needs.contains(&Capability::Nodes) && !needs.contains(&Capability::Pods)
            }
        }
    }

    /// Has no container a reason to notice?
    #[must_use]
    pub fn spares_containers(&self) -> bool {
        // An agent that is restarted finds its containers as it left them, and Docker that hangs
        // leaves them alone.
        matches!(
            self,
            Self::Terminate(_) | Self::PauseDocker(_) | Self::CloneNode | Self::JoinTwice
        ) || self.spares_nodes()
    }

    /// Does it take just one follower away, if any master, and leave the leader alone?
    pub(super) fn hits_follower(&self) -> bool {
        match self {
            Self::Kill(who)
            | Self::Terminate(who)
            | Self::Pause(who)
            | Self::Stall { who, .. }
            | Self::Cut { who, .. }
            | Self::Reject { who, .. }
            | Self::CutOffBackup(who)
            | Self::Slow { who, .. } => *who == Selector::Follower,
            _ => false,
        }
    }

    /// Do all masters run on, and reach each other?
    pub(super) fn spares_masters(&self) -> bool {
        match self {
            Self::Kill(who) | Self::Terminate(who) | Self::Pause(who) | Self::Stall { who, .. } => {
                !who.is_master()
            }
            Self::Distance { round_trip_ms } => *round_trip_ms <= STABLE_ROUND_TRIP_MS,
            Self::Clock { .. }
            | Self::CloneNode
            | Self::JoinTwice
            | Self::KillAgent
            | Self::KillNode
            | Self::CutNode
            | Self::KillDocker(_)
            | Self::PauseDocker(_)
            | Self::DeletePod
            | Self::Drain => true,
            _ => false,
        }
    }

    /// What it takes.
    #[must_use]
    pub fn needs(&self) -> &'static [Capability] {
        match self {
            Self::Transfer => &[],
            Self::Kill(who) | Self::Terminate(who) | Self::Pause(who) | Self::Stall { who, .. }
                if !who.is_master() =>
            {
                &[Capability::Nodes, Capability::Processes]
            }
            Self::Kill(_) | Self::Terminate(_) | Self::Pause(_) | Self::Stall { .. } => {
                &[Capability::Processes]
            }
            Self::Cut { .. } | Self::Bridge | Self::Slow { .. } => &[Capability::Network],
            Self::SlowDisk { .. } => &[Capability::Disks],
            Self::PowerCut { .. }
            | Self::Damage(_)
            | Self::FailSyncs(_)
            | Self::FailWrites(_)
            | Self::FullDisk { .. } => &[Capability::Disks, Capability::Processes],
            Self::FlipBit(_) => &[Capability::Disks, Capability::Members],
            Self::Wipe(_) | Self::Replace(_) | Self::Grow => &[Capability::Members],
            Self::KillAgent | Self::KillNode => &[Capability::Nodes, Capability::Processes],
            Self::CutNode => &[Capability::Nodes, Capability::Network],
            Self::KillDocker(_) | Self::PauseDocker(_) => &[Capability::Nodes, Capability::Docker],
            Self::Clock { who, .. } if who.is_master() => &[Capability::Clock],
            Self::Clock { .. } => &[Capability::Clock, Capability::Nodes],
            Self::DeletePod | Self::Drain => &[Capability::Pods],
            Self::OldDisk(who) if !who.is_master() => &[Capability::Operators, Capability::Nodes],
            Self::CloneNode | Self::JoinTwice => &[Capability::Operators, Capability::Nodes],
            Self::EmptyDisk { .. }
            | Self::OldDisk(_)
            | Self::Reject { .. }
            | Self::Distance { .. }
            | Self::OtherOptions(_)
            | Self::CutOffBackup(_) => &[Capability::Operators],
            Self::CutMachine(_) | Self::RebootMachine(_) | Self::KillMachine(_) => {
                &[Capability::Machines]
            }
        }
    }

    pub(super) fn is_possible(&self, capabilities: &Capabilities) -> bool {
        self.needs().iter().all(|need| capabilities.contains(need))
    }

    /// The machine that a machine fault hits.
    #[must_use]
    pub fn machine(&self) -> Option<&Selector> {
        match self {
            Self::CutMachine(who) | Self::RebootMachine(who) | Self::KillMachine(who) => Some(who),
            _ => None,
        }
    }

    /// The master that an operator's fault hits.
    pub(super) fn operators_master(&self) -> Option<&Selector> {
        match self {
            Self::OldDisk(who) if !who.is_master() => None,
            Self::EmptyDisk { who, .. }
            | Self::OldDisk(who)
            | Self::Reject { who, .. }
            | Self::OtherOptions(who)
            | Self::CutOffBackup(who) => Some(who),
            _ => None,
        }
    }

    /// Does one master run on in a bad state, which the others must tolerate?
    #[must_use]
    pub fn leaves_one_bad_master(&self) -> bool {
        match self {
            Self::FullDisk { who, .. } => !matches!(who, Selector::Majority | Selector::All),
            Self::EmptyDisk { first, .. } => !first,
            Self::Reject { .. } | Self::OtherOptions(_) => true,
            _ => false,
        }
    }

    /// May a master end because of what happens to its disk?
    #[must_use]
    pub fn damages_disks(&self) -> bool {
        matches!(self, Self::Wipe(_)) || self.needs().contains(&Capability::Disks)
    }

    /// Whom it costs a disk or a vote: more than one at a time may cost the cluster.
    #[must_use]
    pub fn replaces(&self) -> Option<&Selector> {
        match self {
            Self::FlipBit(who) | Self::Wipe(who) | Self::Replace(who) => Some(who),
            Self::Grow => Some(&Selector::Any),
            _ => None,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(who) => write!(f, "kill {who}"),
            Self::Terminate(who) => write!(f, "terminate {who}"),
            Self::Pause(who) => write!(f, "pause {who}"),
            Self::Stall { who, run_ms } => write!(f, "stall {who} after every {run_ms} ms"),
            Self::Transfer => write!(f, "transfer the leadership"),
            Self::Cut { who, from, direction } => {
                let from = match from {
                    PartitionFrom::Masters => "the other masters",
                    PartitionFrom::Clients => "clients and nodes",
                    PartitionFrom::Everybody => "everybody",
                };
                let way = match direction {
                    Direction::Both => "",
                    Direction::In => " (hears nothing)",
                    Direction::Out => " (is not heard)",
                };
                write!(f, "cut {who} off from {from}{way}")
            }
            Self::Bridge => write!(f, "cut two masters apart that a third still reaches"),
            Self::Slow { who, delay_ms, loss } => {
                write!(f, "{delay_ms} ms and {:.0} % loss around {who}", loss * 100.0)
            }
            Self::PowerCut { who, torn } => {
                let torn = match torn {
                    Torn::No => "",
                    Torn::Prefix => ", torn writes",
                    Torn::Zeros => ", torn writes with zeros",
                };
                write!(f, "cut the power of {who}{torn}")
            }
            Self::FailSyncs(who) => write!(f, "syncs fail on the disk of {who}"),
            Self::FailWrites(who) => write!(f, "writes fail on the disk of {who}"),
            Self::FullDisk { who, room_mb } => {
                write!(f, "{room_mb} MiB left on the disk of {who}")
            }
            Self::SlowDisk { who, delay_ms } => {
                write!(f, "{delay_ms} ms per sync on the disk of {who}")
            }
            Self::FlipBit(who) => write!(f, "flip a bit on the disk of {who}"),
            Self::Damage(DamageFault { who, behind, .. }) => {
                let lag = if *behind { " while another master is behind" } else { "" };
                write!(f, "damage a file of {who}{lag}")
            }
            Self::Wipe(who) => write!(f, "wipe the disk of {who}"),
            Self::Replace(who) => write!(f, "replace {who}"),
            Self::Grow => write!(f, "add a master for a while"),
            Self::KillAgent => write!(f, "kill an agent"),
            Self::KillNode => write!(f, "kill a node with its containers"),
            Self::CutNode => write!(f, "cut a node off from all masters"),
            Self::KillDocker(who) => write!(f, "kill the Docker daemon of {who}"),
            Self::PauseDocker(who) => write!(f, "pause the Docker daemon of {who}"),
            Self::Clock { who, by_seconds } => {
                let way = if *by_seconds < 0 { "back" } else { "forward" };
                write!(f, "turn the clock of {who} {way} by {} s", by_seconds.unsigned_abs())
            }
            Self::DeletePod => write!(f, "delete a pod"),
            Self::Drain => write!(f, "drain a node"),
            Self::EmptyDisk { who, first } => {
                let order = if *first { ", before the others" } else { "" };
                write!(f, "start {who} on an empty disk{order}")
            }
            Self::OldDisk(who) => write!(f, "restart {who} from an older copy of its disk"),
            Self::CloneNode => write!(f, "clone a node"),
            Self::JoinTwice => write!(f, "join under the name of a node"),
            Self::Reject { who, direction } => {
                write!(f, "reject peer connections {} {who}", direction.preposition())
            }
            Self::Distance { round_trip_ms } => write!(f, "{round_trip_ms} ms between masters"),
            Self::OtherOptions(who) => write!(f, "restart {who} with other CIDRs"),
            Self::CutOffBackup(who) => write!(f, "cut {who} off and take a backup from it"),
            Self::CutMachine(who) => write!(f, "cut off the machine of {who}"),
            Self::RebootMachine(who) => write!(f, "reboot the machine of {who}"),
            Self::KillMachine(who) => write!(f, "cut the power of the machine of {who}"),
        }
    }
}
