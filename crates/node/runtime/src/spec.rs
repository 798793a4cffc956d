//! Runtime-independent specs for creating sandboxes, containers and volumes.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use quorate_objects::pod_extensions::Devices;

use super::{PodRef, Role};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// The host address to listen on.
    pub host_ip: String,
    pub host_port: u16,
    pub container_port: u16,
    /// "tcp", "udp" or "sctp".
    pub protocol: String,
}

/// Parameters for creating a sandbox.
#[derive(Debug, Clone, PartialEq)]
pub struct SandboxSpec {
    pub pod: PodRef,
    /// Number of earlier sandboxes of this pod.
    pub attempt: u32,
    /// The OCI runtime to use; `None` uses the engine's default.
    pub handler: Option<String>,
    pub hostname: String,
    /// Use the node's network namespace instead of a pod IP.
    pub host_network: bool,
    /// Share the node's IPC namespace.
    pub host_ipc: bool,
    /// The pod's cgroup, in the notation of the engine's cgroup driver; `None` uses the engine's
    /// default.
    pub cgroup_parent: Option<String>,
    /// The preferred pod IP. If it is `None` or taken, the engine picks one.
    pub address: Option<Ipv4Addr>,
    pub ports: Vec<HostPort>,
    /// Where the runtime's embedded resolver forwards to. Containers mount the agent's resolv.conf.
    pub dns: Dns,
    /// The pod's grace period, in seconds. The sandbox stays up this long when the engine shuts
    /// down.
    pub grace: u32,
    /// Sysctls for the pod's namespaces.
    pub sysctls: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

/// A pod's DNS resolver configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dns {
    /// Addresses of DNS servers.
    pub servers: Vec<String>,
    pub searches: Vec<String>,
    pub options: Vec<String>,
}

/// An engine volume, which is created if it is missing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeSpec {
    pub name: String,
    /// The PVC that owns the volume, as `namespace/name`.
    pub claim: String,
    /// The volume driver; `None` uses the engine's local driver.
    pub driver: Option<String>,
    /// Options passed to the volume driver.
    pub options: BTreeMap<String, String>,
    /// Uid of the owning pod, for a volume without a PVC.
    pub pod_uid: Option<String>,
    /// Whether the PVC adopts an existing volume. Such a volume is never created, and must not be
    /// in use by Docker Compose.
    pub adopted: bool,
}

/// A volume that the engine has mounted for the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountedVolume {
    /// Its mount point in the engine's mount namespace.
    pub directory: PathBuf,
    /// The same file system, reached through the container that keeps it mounted.
    pub in_container: PathBuf,
}

/// Maps each Docker Compose volume on a node to whether a running Compose container uses it.
pub type ComposeVolumes = BTreeMap<String, bool>;

/// A volume created for a `VOLUME` in a container's image.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageVolume {
    /// The mount path in the container.
    pub target: String,
    /// The volume's name in the engine.
    pub name: String,
    /// The volume's data directory on the engine's host.
    pub directory: Option<PathBuf>,
}

impl ImageVolume {
    /// The name of the volume mounted at `target`. Stable across restarts of the container.
    #[must_use]
    pub fn name_for(pod_uid: &str, container: &str, target: &str) -> String {
        let hash = quorate_objects::fnv(format!("{container}:{target}").as_bytes());
        format!("quorate-{pod_uid}-image-{hash:016x}")
    }

    /// Whether `name` is that of one of the pod's image volumes, or of an anonymous Docker volume.
    #[must_use]
    pub fn is_name(name: &str, pod_uid: &str) -> bool {
        name.starts_with(&format!("quorate-{pod_uid}-image-"))
            || (name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountSource {
    /// A file or directory.
    Path(PathBuf),
    /// An engine volume. Mounted by name, so that the engine knows that it is in use.
    Volume {
        name: String,
        /// The volume's data directory.
        folder: PathBuf,
    },
}

impl MountSource {
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            Self::Path(path) | Self::Volume { folder: path, .. } => path,
        }
    }
}

/// A mount of a host path or volume into a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bind {
    pub source: MountSource,
    /// The mount path in the container.
    pub target: String,
    pub read_only: bool,
    /// Whether submounts of the source are read-only too.
    pub recursive_read_only: bool,
    pub propagation: Propagation,
    /// The source belongs to the agent, so an engine with SELinux may relabel it for containers.
    pub relabel: bool,
    /// If the source is an empty engine volume, first copy the image's files at the target into it,
    /// preserving owners and modes.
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
    /// Mounts are not propagated in either direction.
    #[default]
    None,
    /// Mounts made later on the node are visible in the container.
    HostToContainer,
    /// Mounts are propagated in both directions.
    Bidirectional,
}

/// Parameters for creating a container, with all references to other objects resolved.
#[derive(Debug, Clone, PartialEq)]
pub struct ContainerSpec {
    pub pod: PodRef,
    pub role: Role,
    /// Whether this is a sidecar: an init container that keeps running alongside the others.
    pub sidecar: bool,
    pub name: String,
    /// See `ContainerInfo::attempt`.
    pub attempt: u32,
    /// See `ContainerInfo::failures`.
    pub failures: u32,
    /// Id of the sandbox whose network the container joins.
    pub sandbox: String,
    /// Share the node's network.
    pub host_network: bool,
    /// The OCI runtime to use; `None` uses the engine's default.
    pub handler: Option<String>,
    pub pid: PidNamespace,
    /// Termination grace period, in seconds.
    pub grace: u32,
    /// The image as the pod names it.
    pub image: String,
    /// The engine's name for the image, if that differs, as for a pushed image.
    pub local_image: Option<String>,
    /// Replaces the image's entry point unless empty.
    pub command: Vec<String>,
    /// Replaces the image's arguments unless empty.
    pub args: Vec<String>,
    /// Replaces the image's working directory unless empty.
    pub working_dir: String,
    /// Environment variables, as "NAME=value".
    pub env: Vec<String>,
    pub binds: Vec<Bind>,
    pub resources: Resources,
    /// The pod's cgroup; see [`SandboxSpec::cgroup_parent`].
    pub cgroup_parent: Option<String>,
    /// From -1000 to 1000; the kernel kills processes with higher values first.
    pub oom_score_adj: i64,
    /// Share the node's IPC namespace instead of the sandbox's.
    pub host_ipc: bool,
    /// The stop signal, such as "SIGUSR1"; `None` uses the image's.
    pub stop_signal: Option<String>,
    pub security: Security,
    pub tty: bool,
    /// Whether to keep stdin open.
    pub stdin: bool,
    /// Whether to close stdin when the first attached client closes it.
    pub stdin_once: bool,
    /// Whether to keep the output from the start for the first client that attaches.
    pub hold_output: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum PidNamespace {
    /// A private namespace.
    #[default]
    Own,
    /// The node's namespace.
    Host,
    /// The namespace of the container with this id.
    Of(String),
}

/// The limits of a container that can change while it runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Resources {
    pub cpu: Cpu,
    /// In bytes; `None` means no limit.
    pub memory_limit: Option<i64>,
}

/// A container's CPU weight and quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cpu {
    /// Relative weight; 1024 is one core.
    pub shares: Option<i64>,
    /// CPU time in microseconds per 100 ms period.
    pub quota: Option<i64>,
}

/// The IDs of devices, by resource name.
pub type DeviceIds = BTreeMap<String, Vec<String>>;

/// A container's security context.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Security {
    /// "uid" or "uid:gid"; empty uses the image's user.
    pub user: String,
    pub groups: Vec<String>,
    pub privileged: bool,
    /// Whether the root file system is read-only.
    pub read_only: bool,
    /// Whether seccomp filtering is disabled.
    pub unconfined: bool,
    /// Whether to block privilege escalation, such as through setuid programs.
    pub no_new_privileges: bool,
    /// Name of an AppArmor profile, or "unconfined"; `None` uses the engine's default.
    pub apparmor: Option<String>,
    /// Parts of the SELinux label, such as "level:s0:c1,c2".
    pub selinux: Vec<String>,
    /// Linux capabilities to add.
    pub cap_add: Vec<String>,
    /// Linux capabilities to drop.
    pub cap_drop: Vec<String>,
    /// The node's devices that the container may use.
    pub devices: Devices,
    /// Those of them that device plugins have allocated. The engine only records this.
    pub allocated: DeviceIds,
}
