//! Runtime-independent specs for creating sandboxes, containers and volumes.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use super::{PodRef, Role};

/// One way in from outside: a container port with a host port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// Address to listen on.
    pub host_ip: String,
    /// Port to listen on.
    pub host_port: u16,
    /// Port in the pod.
    pub container_port: u16,
    /// "tcp", "udp" or "sctp".
    pub protocol: String,
}

/// What a sandbox is made from.
#[derive(Debug, Clone, PartialEq)]
pub struct SandboxSpec {
    /// Whose.
    pub pod: PodRef,
    /// 0, 1, …
    pub attempt: u32,
    /// The engine's OCI runtime to use; none: its default.
    pub handler: Option<String>,
    /// Host name in the pod.
    pub hostname: String,
    /// Share the node's network instead of an own address.
    pub host_network: bool,
    /// Share the node's IPC namespace.
    pub host_ipc: bool,
    /// The pod's cgroup, in the notation of the engine's cgroup driver; none: the engine's default.
    pub cgroup_parent: Option<String>,
    /// The address that it gets unless somebody else has that; none: any.
    pub address: Option<Ipv4Addr>,
    /// Ways in from outside.
    pub ports: Vec<HostPort>,
    /// "name:address" lines for the runtime's /etc/hosts; see `dns`.
    pub extra_hosts: Vec<String>,
    /// For the runtime's /etc/resolv.conf. Containers mount the agent's files instead, except those
    /// that an agent of release 0.1 starts in this sandbox after a rollback.
    pub dns: Dns,
    /// The pod's grace period in seconds, for which the sandbox outlasts a shutdown of the engine.
    pub grace: u32,
    /// Kernel parameters of the pod's network.
    pub sysctls: BTreeMap<String, String>,
    /// Of the pod.
    pub annotations: BTreeMap<String, String>,
}

/// A pod's resolver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dns {
    /// Addresses of name servers.
    pub servers: Vec<String>,
    /// Search domains.
    pub searches: Vec<String>,
    /// Resolver options.
    pub options: Vec<String>,
}

/// A volume of the engine, to be made when it is not there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeSpec {
    /// Its name.
    pub name: String,
    /// The claim that has it, as `namespace/name`.
    pub claim: String,
    /// The volume driver; none: the engine's local driver.
    pub driver: Option<String>,
    /// Options of the driver.
    pub options: BTreeMap<String, String>,
    /// Uid of the pod that the volume exists for, if it has no claim.
    pub pod_uid: Option<String>,
    /// It was not created for its claim, so it must exist, and Docker Compose must not be using it.
    pub adopted: bool,
}

/// Docker Compose's volumes on a node, each with whether one of its running containers uses it.
pub type ComposeVolumes = BTreeMap<String, bool>;

/// A volume that a container has because its image declares it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageVolume {
    /// In the container.
    pub target: String,
    /// The engine's name of the volume.
    pub name: String,
    /// Its directory on the engine's machine.
    pub directory: Option<PathBuf>,
}

impl ImageVolume {
    /// The name of the volume at `target`, which is the same for every instance of a container.
    #[must_use]
    pub fn name_for(pod_uid: &str, container: &str, target: &str) -> String {
        let hash = quorate_objects::fnv(format!("{container}:{target}").as_bytes());
        format!("quorate-{pod_uid}-image-{hash:016x}")
    }

    /// Whether a volume has such a name, or that of one of Docker's anonymous volumes.
    #[must_use]
    pub fn is_name(name: &str, pod_uid: &str) -> bool {
        name.starts_with(&format!("quorate-{pod_uid}-image-"))
            || (name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }
}

/// Source of a mount on the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountSource {
    /// A file or directory.
    Path(PathBuf),
    /// A volume of the engine. The engine is to know who uses it, so it is mounted by its name.
    Volume {
        /// Its name.
        name: String,
        /// The directory with its content.
        folder: PathBuf,
    },
}

impl MountSource {
    /// The file or directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            Self::Path(path) | Self::Volume { folder: path, .. } => path,
        }
    }
}

/// Something of the node that a container sees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bind {
    /// On the node.
    pub source: MountSource,
    /// In the container.
    pub target: String,
    /// Not to be written.
    pub read_only: bool,
    /// Mounts below the source are read-only too.
    pub recursive_read_only: bool,
    /// Which later mounts are visible on the other side.
    pub propagation: Propagation,
    /// The source belongs to the agent, so an engine with SELinux may relabel it for containers.
    pub relabel: bool,
    /// If the source is an empty volume of the engine, it first receives the image's files at the
    /// target, with their owners and modes.
    pub populate: bool,
}

impl Bind {
    /// A private mount of one of the agent's own files or directories.
    #[must_use]
    pub fn of_path(path: PathBuf, target: impl Into<String>, read_only: bool) -> Self {
        Self {
            source: MountSource::Path(path),
            target: target.into(),
            read_only,
            recursive_read_only: false,
            propagation: Propagation::None,
            relabel: true,
            populate: false,
        }
    }
}

/// A volume mount's `mountPropagation`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Propagation {
    /// Later mounts are not propagated.
    #[default]
    None,
    /// The container sees later mounts of the node.
    HostToContainer,
    /// The node also sees the container's mounts.
    Bidirectional,
}

/// What a container is made from. Everything is resolved: no reference is left.
#[derive(Debug, Clone, PartialEq)]
pub struct ContainerSpec {
    /// Whose.
    pub pod: PodRef,
    /// Its part.
    pub role: Role,
    /// An init container that goes on running beside the others.
    pub sidecar: bool,
    /// Its name.
    pub name: String,
    /// See `ContainerInfo::attempt`.
    pub attempt: u32,
    /// See `ContainerInfo::failures`.
    pub failures: u32,
    /// Whose network it joins.
    pub sandbox: String,
    /// Share the node's network.
    pub host_network: bool,
    /// The engine's OCI runtime to use; none: its default.
    pub handler: Option<String>,
    /// Whose processes it sees.
    pub pid: PidNamespace,
    /// Seconds to stop.
    pub grace: u32,
    /// Reference of the image.
    pub image: String,
    /// Replaces the image's entry point unless empty.
    pub command: Vec<String>,
    /// Replaces the image's arguments unless empty.
    pub args: Vec<String>,
    /// Replaces the image's unless empty.
    pub working_dir: String,
    /// "NAME=value".
    pub env: Vec<String>,
    /// Volumes.
    pub binds: Vec<Bind>,
    /// CPU and memory.
    pub resources: Resources,
    /// The pod's cgroup; see [`SandboxSpec::cgroup_parent`].
    pub cgroup_parent: Option<String>,
    /// From -1000 to 1000; the kernel kills processes with higher values first.
    pub oom_score_adj: i64,
    /// Share the node's IPC namespace instead of the sandbox's.
    pub host_ipc: bool,
    /// The signal that stops it, such as "SIGUSR1"; none: the image's.
    pub stop_signal: Option<String>,
    /// Rights.
    pub security: Security,
    /// Give it a terminal.
    pub tty: bool,
    /// Keep its standard input open.
    pub stdin: bool,
    /// Close it when the first who is attached to it has closed it.
    pub stdin_once: bool,
}

/// Whose processes a container sees.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum PidNamespace {
    /// Its own.
    #[default]
    Own,
    /// The node's.
    Host,
    /// Those of the container with this id.
    Of(String),
}

/// The limits of a container that can change while it runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Resources {
    /// CPU weight and quota.
    pub cpu: Cpu,
    /// Bytes; none: no limit.
    pub memory_limit: Option<i64>,
}

/// A container's share of the processors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cpu {
    /// Relative weight; 1024 is one core.
    pub shares: Option<i64>,
    /// Microseconds within each 100 ms.
    pub quota: Option<i64>,
}

/// A container's rights.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Security {
    /// "uid" or "uid:gid"; empty: the image's.
    pub user: String,
    /// Further groups.
    pub groups: Vec<String>,
    /// All rights.
    pub privileged: bool,
    /// The root file system cannot be written.
    pub read_only: bool,
    /// No filter of system calls.
    pub unconfined: bool,
    /// Setuid programs give no more rights.
    pub no_new_privileges: bool,
    /// Name of an AppArmor profile, or "unconfined"; none: the engine's default.
    pub apparmor: Option<String>,
    /// Parts of the SELinux label, such as "level:s0:c1,c2".
    pub selinux: Vec<String>,
    /// Capabilities to add.
    pub cap_add: Vec<String>,
    /// Capabilities to drop.
    pub cap_drop: Vec<String>,
}
