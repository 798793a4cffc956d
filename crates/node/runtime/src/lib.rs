// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod docker;
pub mod footprint;
pub mod hollow;
pub mod metered;
pub mod metrics;
mod spec;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use jiff::Timestamp;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};

use self::footprint::Footprint;
pub use self::spec::{
    Bind, ComposeVolumes, ContainerSpec, Cpu, DeviceIds, Dns, HostPort, ImageVolume, MountSource,
    MountedVolume, PidNamespace, Propagation, Resources, SandboxSpec, Security, VolumeSpec,
};

/// An error from the container engine.
#[derive(Debug, Clone, Error)]
pub enum RuntimeError {
    /// The engine is unreachable. The message gives its address and a remedy.
    #[error("{0}")]
    Unavailable(String),
    /// The named operation timed out.
    #[error("the container runtime did not finish \"{0}\" in time")]
    Timeout(&'static str),
    /// The container, image or other object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The engine rejected the request.
    #[error("{0}")]
    Failed(String),
}

/// The reason why an image is unavailable.
#[derive(Debug, Clone, Error)]
pub enum ImageError {
    /// The image is not present and `imagePullPolicy` is `Never`.
    #[error("image \"{0}\" is not present on the node and imagePullPolicy is Never")]
    NeverPull(String),
    #[error("failed to pull image \"{image}\": {message}")]
    Pull {
        /// The image reference from the pod spec.
        image: String,
        /// The engine's error message.
        message: String,
    },
    /// The engine failed for a reason unrelated to the image.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
}

/// Registry credentials. Does not implement `Debug`, so that passwords cannot end up in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The registry's address: "host" or "host:port"; "docker.io" is Docker Hub.
    pub registry: String,
    pub username: String,
    /// A password or token.
    pub password: String,
}

/// A container's `imagePullPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PullPolicy {
    Always,
    IfNotPresent,
    Never,
}

/// Identifies a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PodRef {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

impl std::fmt::Display for PodRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A container's role in its pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Role {
    /// Holds the pod's network namespace.
    Sandbox,
    Init,
    /// A regular container, from `spec.containers`.
    #[default]
    App,
    /// An ephemeral container, added to a running pod for debugging.
    Ephemeral,
}

impl Role {
    /// The role's value in container labels.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sandbox => "sandbox",
            Self::Init => "init",
            Self::App => "app",
            Self::Ephemeral => "ephemeral",
        }
    }

    /// The inverse of `as_str`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Sandbox, Self::Init, Self::App, Self::Ephemeral]
            .into_iter()
            .find(|role| role.as_str() == text)
    }
}

/// A container's lifecycle state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RunState {
    /// Not started yet, or failed to start (see `ContainerInfo::error`).
    #[default]
    Created,
    /// Running or paused.
    Running,
    Exited,
}

/// State of one container that exists in the runtime and carries this node's labels.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ContainerInfo {
    /// The engine's container id.
    pub id: String,
    pub pod: PodRef,
    pub role: Role,
    /// Name in the pod's spec; empty for a sandbox.
    pub container: String,
    /// Number of earlier starts of this container, so 0 for the first.
    pub attempt: u32,
    /// Number of consecutive quick failures before this attempt.
    pub failures: u32,
    /// Id of the sandbox whose network the container joined; empty for a sandbox.
    pub sandbox: String,
    /// Termination grace period, in seconds.
    pub grace: u32,
    /// The image reference from the pod spec.
    pub image: String,
    /// The image's "repository@digest", or the engine's image id if it was not pulled from a
    /// registry.
    pub image_id: String,
    pub state: RunState,
    pub created_at: Timestamp,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
    pub exit_code: i32,
    pub oom_killed: bool,
    /// The engine's error message if the container failed to start.
    pub error: String,
    /// The pod IP. Set only for a running sandbox that does not use the host network.
    pub ip: Option<IpAddr>,
    /// The runtime itself reports the running container as not ready. Only hollow nodes set this.
    pub unready: bool,
    /// PID of the main process, if the container is running on this machine.
    pub pid: Option<u32>,
    /// The limits currently in effect.
    pub resources: Resources,
    /// The container's log file, if it is on this machine.
    pub log_path: Option<PathBuf>,
    /// The volumes declared by the container's image, sorted.
    pub image_volumes: Vec<ImageVolume>,
    /// See [`Security::allocated`].
    pub devices: DeviceIds,
}

impl ContainerInfo {
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.state == RunState::Running
    }

    /// Whether the container has exited or failed to start.
    #[must_use]
    pub fn ended(&self) -> bool {
        self.state == RunState::Exited || self.start_failed()
    }

    #[must_use]
    pub fn start_failed(&self) -> bool {
        self.state == RunState::Created && !self.error.is_empty()
    }

    /// The exit time, or the creation time if the container failed to start.
    #[must_use]
    pub fn end_time(&self) -> Timestamp {
        self.finished_at.unwrap_or(self.created_at)
    }
}

/// Image metadata from the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageInfo {
    /// The engine's image id.
    pub id: String,
    /// The image's tags and digests.
    pub names: Vec<String>,
    /// The image's `USER`: a name or uid, optionally with a group. Empty means root.
    pub user: String,
    /// The paths that the image declares with `VOLUME`.
    pub volumes: Vec<String>,
    /// The size that the engine reports.
    pub bytes: u64,
    /// Its `Healthcheck`, `Shell` and `ExposedPorts`, in Docker's format.
    pub description: serde_json::Value,
}

/// The chunks of a tar archive that holds an image.
pub type ImageArchive = BoxStream<'static, std::io::Result<Bytes>>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredImage {
    /// The engine's image id.
    pub id: String,
    /// The image's tags and digests.
    pub names: Vec<String>,
    /// The image's size, including shared layers.
    pub bytes: u64,
    /// Whether any container uses the image, including containers that do not belong to this node.
    pub in_use: bool,
}

/// Properties of the engine and its machine that limit what pods can ask for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostInfo {
    /// The engine runs on this machine, so its process ids and paths are valid here.
    pub local: bool,
    /// The engine manages cgroups through systemd, not through the cgroup file system.
    pub systemd_cgroups: bool,
    /// The directory of the engine's images and writable layers, and by default of its logs.
    pub root_dir: Option<PathBuf>,
    /// The engine's log directory, if different from `root_dir`.
    pub log_dir: Option<PathBuf>,
    /// Each layer and each container is a full copy of the layers below, as with the `vfs` driver.
    pub copies_layers: bool,
    /// The cgroup controllers, out of "memory", "cpu" and "pids", whose limits the engine cannot
    /// enforce.
    pub missing_controllers: Vec<&'static str>,
    /// Whether the engine applies AppArmor profiles.
    pub apparmor: bool,
    /// Whether the engine applies SELinux labels.
    pub selinux: bool,
    /// Whether the engine supports recursively read-only mounts.
    pub recursive_read_only: bool,
    /// Whether the engine resolves names of the Container Device Interface.
    pub cdi: bool,
}

impl HostInfo {
    /// The directory of the engine's images, if this process can measure its disk.
    #[must_use]
    pub fn image_dir(&self) -> Option<&Path> {
        self.root_dir.as_deref().filter(|dir| self.local && dir.exists())
    }

    /// What a new container of an image takes. It has an init layer and a writable one.
    #[must_use]
    pub fn container_footprint(&self, image: Footprint) -> Footprint {
        image.times(if self.copies_layers { 2 } else { 0 })
    }

    /// What an image with these layers, lowest first, takes with its first container.
    #[must_use]
    pub fn image_footprint(&self, layers: &[Footprint]) -> Footprint {
        let (mut total, mut content) = (Footprint::default(), Footprint::default());
        for layer in layers {
            content = content + *layer;
            total = total + if self.copies_layers { content } else { *layer };
        }
        total + self.container_footprint(content)
    }

    /// A message naming the limits that this node cannot enforce, with a remedy; `None` if it
    /// enforces all.
    #[must_use]
    pub fn unenforced_limits(&self) -> Option<String> {
        if self.missing_controllers.is_empty() {
            return None;
        }
        let names = self.missing_controllers.join(", ");
        let remedy = if self.missing_controllers == ["memory"] {
            "add cgroup_enable=memory to the kernel command line (/boot/firmware/cmdline.txt on a \
             Raspberry Pi) and reboot"
        } else {
            "enable them in the kernel (cgroup_enable=memory on its command line, no \
             cgroup_disable), or delegate them to Docker if it is rootless or nested"
        };
        Some(format!(
            "resource limits are not enforced, because Docker lacks cgroup controllers ({names}); \
             {remedy}"
        ))
    }
}

/// The engine's name, version and capabilities.
#[derive(Debug, Clone, Default)]
pub struct RuntimeInfo {
    /// "docker" or "hollow".
    pub name: String,
    pub version: String,
    /// Names of the available OCI runtimes.
    pub handlers: Vec<String>,
    /// Capabilities of the engine and its host.
    pub host: HostInfo,
}

/// Options for reading a container's log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// Keep streaming new lines.
    pub follow: bool,
    /// Prefix each line with its timestamp.
    pub timestamps: bool,
    /// Return only the last N lines.
    pub tail: Option<u64>,
    /// Return only lines after this Unix time, in seconds.
    pub since: Option<i64>,
    /// The stream to omit, if any.
    pub without: Option<Output>,
}

/// An output stream of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    Stdout,
    Stderr,
}

/// A command to execute in a running container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecSpec {
    /// Program and arguments.
    pub command: Vec<String>,
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

/// The target process of an exec or attach session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Process {
    /// A process started by `Runtime::exec`, identified by its exec id.
    Exec(String),
    /// The main process of the container with this id.
    Main(String),
}

/// A process's output, as a stream of stdout and stderr chunks.
pub type OutputChunks = BoxStream<'static, Result<(Output, Bytes), RuntimeError>>;

/// The input and output streams of an attached process.
pub struct Attached {
    pub process: Process,
    /// The process's stdin. Dropping it closes the stream.
    pub input: Pin<Box<dyn AsyncWrite + Send>>,
    /// The process's output; ends when the process exits.
    pub output: OutputChunks,
}

/// A bidirectional connection to a pod.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A sample of a container's resource usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    /// The engine's container id.
    pub id: String,
    /// Cumulative CPU time since the container started.
    pub cpu_nanos: u64,
    /// Working set size.
    pub memory_bytes: u64,
}

/// A container runtime, scoped to one node of one cluster: it lists and modifies only containers
/// with that node's labels.
#[async_trait]
pub trait Runtime: Send + Sync + 'static {
    /// Whether containers run real processes, so that probes and hooks can be executed.
    fn runs_processes(&self) -> bool {
        true
    }

    /// Checks that the runtime responds, and describes it. Cheap; used at startup and for the
    /// node's condition. The description is cached from the initial connection or the last call of
    /// [`Self::events`].
    async fn info(&self) -> Result<RuntimeInfo, RuntimeError>;

    /// Whether containers stop when the engine does.
    async fn stops_containers_on_exit(&self) -> Result<bool, RuntimeError> {
        Ok(true)
    }

    /// Creates the pod network with this CIDR. Idempotent.
    async fn ensure_network(&self, _cidr: &str) -> Result<(), RuntimeError> {
        Ok(())
    }

    /// Lists this node's containers, or only one pod's.
    async fn list(&self, pod_uid: Option<&str>) -> Result<Vec<ContainerInfo>, RuntimeError>;

    async fn start_sandbox(&self, spec: &SandboxSpec) -> Result<(), RuntimeError>;

    /// Inspects a local image; `None` if it is not present.
    async fn image(&self, image: &str) -> Result<Option<ImageInfo>, RuntimeError>;

    /// Pulls an image, trying `credentials` in order until the registry accepts one. The list may
    /// be empty.
    async fn pull_image(&self, image: &str, credentials: &[Credentials]) -> Result<(), ImageError>;

    /// Loads an image from an archive in the format of `docker save`.
    async fn load_image(&self, _archive: ImageArchive) -> Result<(), RuntimeError> {
        Err(RuntimeError::Failed("this container runtime cannot load images".into()))
    }

    /// What copies of these directories of an image would take. `pod_uid` is the pod that asks.
    async fn measure_in_image(
        &self,
        _pod_uid: &str,
        _image: &ImageInfo,
        _paths: &[String],
    ) -> Result<Footprint, RuntimeError> {
        Ok(Footprint::default())
    }

    /// Creates and starts a container. If only the start fails, the container is kept and
    /// `ContainerInfo::error` has the reason.
    async fn start_container(&self, spec: &ContainerSpec) -> Result<(), RuntimeError>;

    /// The `NAME=value` entries that a container was created with, including those of its image;
    /// `None` if it does not exist.
    async fn environment(&self, _id: &str) -> Result<Option<Vec<String>>, RuntimeError> {
        Ok(None)
    }

    /// Changes the limits of a running container.
    async fn update(&self, id: &str, resources: &Resources) -> Result<(), RuntimeError>;

    /// Bytes in a container's writable layer. This may walk the layer, so it can be slow.
    async fn writable_layer_bytes(&self, _id: &str) -> Result<u64, RuntimeError> {
        Ok(0)
    }

    /// Lists all of the engine's images.
    async fn images(&self) -> Result<Vec<StoredImage>, RuntimeError> {
        Ok(Vec::new())
    }

    /// Removes a tag or digest, and the image itself if that was its last name. Fails if a
    /// container uses the image.
    async fn remove_image(&self, _name: &str) -> Result<(), RuntimeError> {
        Ok(())
    }

    /// A volume's data directory; `None` if the engine does not have the volume.
    async fn find_volume(&self, _name: &str) -> Result<Option<PathBuf>, RuntimeError> {
        Ok(None)
    }

    /// The name and each mounted host path of every running container, whoever started it.
    async fn bind_mounts(&self) -> Result<Vec<(String, PathBuf)>, RuntimeError> {
        Ok(Vec::new())
    }

    /// Creates a volume if it is missing, and returns its data directory. For a volume with a
    /// driver or options, the data may be there only while a container uses it, or not at all.
    async fn ensure_volume(&self, spec: &VolumeSpec) -> Result<PathBuf, RuntimeError>;

    /// Has the engine mount a volume until [`Self::unmount_volumes`]. `owner` is the uid of the pod or
    /// PV that needs it. `None` if the engine is not on this machine.
    async fn mount_volume(
        &self,
        _owner: &str,
        _volume: &str,
    ) -> Result<Option<MountedVolume>, RuntimeError> {
        Ok(None)
    }

    /// Undoes [`Self::mount_volume`] for one of the owner's volumes, or for all. Idempotent.
    async fn unmount_volumes(&self, _owner: &str, _only: Option<&str>) -> Result<(), RuntimeError> {
        Ok(())
    }

    /// Removes the volumes whose [`VolumeSpec::pod_uid`] is `pod_uid`.
    async fn remove_pod_volumes(&self, _pod_uid: &str) -> Result<(), RuntimeError> {
        Ok(())
    }

    /// Removes a volume and its data. Succeeds if it does not exist.
    async fn remove_volume(&self, _name: &str) -> Result<(), RuntimeError> {
        Ok(())
    }

    /// Sends a container its stop signal, and kills it after `grace`. Succeeds if it has already
    /// exited.
    async fn stop(&self, id: &str, grace: Duration) -> Result<(), RuntimeError>;

    /// Force-removes a container. Succeeds if it does not exist.
    async fn remove(&self, id: &str) -> Result<(), RuntimeError>;

    /// Like [`Self::remove`], but keeps the container's anonymous volumes.
    async fn remove_keeping_volumes(&self, id: &str) -> Result<(), RuntimeError> {
        self.remove(id).await
    }

    /// The volumes that Docker Compose has created in the engine.
    async fn compose_volumes(&self) -> Result<ComposeVolumes, RuntimeError> {
        Ok(ComposeVolumes::new())
    }

    /// Streams a container's log, with stdout and stderr interleaved in write order.
    async fn logs(
        &self,
        id: &str,
        query: &LogQuery,
    ) -> Result<BoxStream<'static, Result<Bytes, RuntimeError>>, RuntimeError>;

    /// Executes a command in a running container.
    async fn exec(&self, id: &str, spec: &ExecSpec) -> Result<Attached, RuntimeError>;

    /// Whether the command's process has started, or has failed to. `exec` may return earlier.
    async fn exec_started(&self, exec: &str) -> Result<bool, RuntimeError>;

    /// The exit code of a command started by `exec`; `None` while it is running.
    async fn exec_result(&self, exec: &str) -> Result<Option<i32>, RuntimeError>;

    /// Kills a command started by `exec`. Succeeds if it has already exited.
    async fn exec_kill(&self, exec: &str) -> Result<(), RuntimeError>;

    /// Attaches to the main process of a container that runs, or whose output is held (see
    /// [`ContainerSpec::hold_output`]).
    async fn attach(&self, id: &str, stdin: bool) -> Result<Attached, RuntimeError>;

    async fn resize(&self, process: &Process, columns: u16, rows: u16) -> Result<(), RuntimeError>;

    /// Connects to a TCP port on the loopback address of a sandbox.
    async fn connect(&self, sandbox: &str, port: u16) -> Result<Box<dyn Io>, RuntimeError>;

    /// Samples the resource usage of running containers.
    async fn samples(&self, ids: &[String]) -> Result<Vec<Sample>, RuntimeError>;

    /// Streams the uids of pods whose containers change. The stream ends when the connection is
    /// lost. Missed events are not replayed, so the caller must relist.
    async fn events(&self) -> Result<BoxStream<'static, String>, RuntimeError>;
}
