//! Services.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_objects::own::release::WaitFor;

use super::{Deploy, Device, DeviceRequest, Located, Origin, RestartPolicy};
use crate::Location;

/// A service. Fields are named after the keys of the specification.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Service {
    /// Matches `[a-zA-Z0-9._-]+`, so it need not be a DNS label.
    pub name: String,
    /// The locations of its keys; see [`Service::at`].
    pub origin: Origin,
    /// The profiles that enable it; with none it is always enabled.
    pub profiles: Vec<String>,

    /// The image. An enabled service has `image`, `build` or both.
    pub image: Option<String>,
    pub build: Option<Build>,
    pub pull_policy: Option<PullPolicy>,
    /// `os[/arch[/variant]]`.
    pub platform: Option<String>,

    /// Replaces the image's `ENTRYPOINT` and drops its `CMD`. An empty list clears it.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's `CMD`. An empty list clears it.
    pub command: Option<Vec<String>>,
    /// `environment` over `env_file`. Variables without a value are resolved or left out.
    pub environment: BTreeMap<String, String>,
    pub working_dir: Option<String>,
    /// `user[:group]`, each a name or a number.
    pub user: Option<String>,
    /// Supplementary groups, each a name or a number.
    pub group_add: Vec<String>,
    pub stdin_open: bool,
    pub tty: bool,
    /// Runs an init process that forwards signals and reaps children.
    pub init: bool,
    /// `labels` over `label_file`, with Docker's syntax: any key and any value.
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,

    /// The services to wait for, including those implied by `links`, `volumes_from` and
    /// `service:NAME` modes. Optional dependencies on disabled services are left out.
    pub depends_on: BTreeMap<String, Dependency>,
    pub healthcheck: Option<Healthcheck>,
    /// The `restart` key; `deploy.restart_policy` takes precedence.
    pub restart: Option<RestartPolicy>,
    /// The signal that stops the container, as written.
    pub stop_signal: Option<String>,
    /// How long to wait after the stop signal.
    pub stop_grace_period: Option<Duration>,
    /// Commands to run after the container starts.
    pub post_start: Vec<Hook>,
    /// Commands to run before the container stops.
    pub pre_stop: Vec<Hook>,
    /// `deploy`, with `scale`, `cpus`, `mem_limit` and `mem_reservation` folded in.
    pub deploy: Deploy,

    /// Another name under which the service resolves.
    pub container_name: Option<String>,
    pub hostname: Option<String>,
    pub domainname: Option<String>,
    /// Networks by key: `default` if the file names none, and empty with `network_mode`.
    pub networks: BTreeMap<String, Attachment>,
    /// `host`, `none`, `bridge`, `service:NAME` and so on.
    pub network_mode: Option<NamespaceMode>,
    /// Names under which this service reaches others.
    pub links: Vec<Link>,
    /// Published ports; a range of container ports is one entry per port.
    pub ports: Vec<Port>,
    /// Ports declared but not published, one entry per port.
    pub expose: Vec<(u16, Protocol)>,
    /// The `x-quorate` key.
    pub route: Option<Route>,
    /// Entries for `/etc/hosts`.
    pub extra_hosts: Vec<ExtraHost>,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    /// Resolver options, as in `ndots:2`.
    pub dns_opt: Vec<String>,

    /// `volumes`, `tmpfs`, and the mounts that `volumes_from` copies. Targets are unique.
    pub volumes: Vec<Mount>,
    /// The services whose mounts have been copied to `volumes`.
    pub volumes_from: Vec<VolumesFrom>,
    pub configs: Vec<FileMount>,
    pub secrets: Vec<FileMount>,
    /// Mounts the root file system read-only.
    pub read_only: bool,
    /// The size of `/dev/shm` in bytes.
    pub shm_size: Option<u64>,

    pub privileged: bool,
    /// Capabilities to add, in upper case and without `CAP_`.
    pub cap_add: Vec<String>,
    /// Capabilities to drop, in upper case and without `CAP_`.
    pub cap_drop: Vec<String>,
    /// Security options as written, such as `no-new-privileges:true`.
    pub security_opt: Vec<Located<String>>,
    /// Devices of the node. Targets are unique.
    pub devices: Vec<Device>,
    /// GPUs; each request has the capability `gpu`.
    pub gpus: Vec<DeviceRequest>,
    /// Kernel parameters.
    pub sysctls: BTreeMap<String, String>,
    pub pid: Option<NamespaceMode>,
    pub ipc: Option<NamespaceMode>,
}

impl Service {
    /// The location of a key such as `user` or `deploy.replicas`; see [`Origin::at`].
    pub fn at(&self, key: &str) -> &Location {
        self.origin.at(key)
    }

    /// The secrets of its containers and of its build.
    pub(crate) fn all_secrets(&self) -> impl Iterator<Item = &FileMount> {
        self.secrets.iter().chain(self.build.iter().flat_map(|build| &build.secrets))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Build {
    /// An absolute path, or the URL of a Git repository or an archive.
    pub context: String,
    /// The Dockerfile as written: absolute, or relative to the context.
    pub dockerfile: Option<String>,
    /// The text of the Dockerfile.
    pub dockerfile_inline: Option<String>,
    /// Build arguments. Those without a value are resolved or left out.
    pub args: BTreeMap<String, String>,
    /// The stage to build.
    pub target: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// Further names of the image.
    pub tags: Vec<String>,
    pub cache_from: Vec<String>,
    /// The network of `RUN` instructions.
    pub network: Option<String>,
    /// Entries for `/etc/hosts` during the build.
    pub extra_hosts: Vec<ExtraHost>,
    /// The size of `/dev/shm` in bytes.
    pub shm_size: Option<u64>,
    pub no_cache: bool,
    /// Pulls base images even if they are present.
    pub pull: bool,
    pub platforms: Vec<String>,
    /// Named contexts: absolute paths or URLs.
    pub additional_contexts: BTreeMap<String, String>,
    /// Values for `docker build --ssh`: `default` or `ID=PATH`.
    pub ssh: Vec<String>,
    /// Secrets of the build; `target` is the secret's ID in the Dockerfile.
    pub secrets: Vec<FileMount>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPolicy {
    Always,
    Never,
    /// `missing` or `if_not_present`.
    Missing,
    /// `build`: rebuild even if the image exists.
    Build,
}

/// An entry of `depends_on`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    pub condition: WaitFor,
    /// If false, a dependency that fails causes only a warning.
    pub required: bool,
    /// Restart this service when the dependency is updated.
    pub restart: bool,
    pub location: Location,
}

/// The `healthcheck` section. Zero values, which mean "the default" to Docker, are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Healthcheck {
    pub test: HealthTest,
    /// The time between checks.
    pub interval: Option<Duration>,
    /// How long a check may take.
    pub timeout: Option<Duration>,
    /// How many consecutive failures make the container unhealthy.
    pub retries: Option<u32>,
    /// How long after the start failures do not count.
    pub start_period: Option<Duration>,
    /// The time between checks during the start period.
    pub start_interval: Option<Duration>,
}

/// What a health check runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HealthTest {
    /// No `test`: the image's `HEALTHCHECK`.
    #[default]
    Inherited,
    /// `disable: true` or `[NONE]`.
    Disabled,
    /// `[CMD, ...]`: a program and its arguments.
    Exec(Vec<String>),
    /// `[CMD-SHELL, ...]` or a string: a command for `/bin/sh -c`.
    Shell(String),
}

/// An entry of `post_start` or `pre_stop`: the program and its arguments.
pub type Hook = Located<Vec<String>>;

/// A service's membership of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attachment {
    /// Further names of the service on this network.
    pub aliases: Vec<Located<String>>,
    /// Where it was written; the service's location for the implicit `default`.
    pub location: Location,
}

/// The value of `network_mode`, `pid` or `ipc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NamespaceMode {
    Host,
    /// `service:NAME`.
    Service(String),
    /// Anything else, as written: `none`, `bridge`, `shareable`, `container:NAME`.
    Other(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    pub service: String,
    /// The name under which it is reached; its own if none was given.
    pub alias: String,
    pub location: Location,
}

/// A published port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Port {
    /// The port in the container.
    pub target: u16,
    /// The port on the host; `None` means any. Of a range for a single target, the first.
    pub published: Option<u16>,
    /// The last port of a range from which Docker would pick one (`8000-8010:80`).
    pub published_end: Option<u16>,
    /// The host address to listen on.
    pub host_ip: Option<IpAddr>,
    pub protocol: Protocol,
    /// `mode: host` rather than `ingress`.
    pub host_mode: bool,
    /// A free-form name.
    pub name: Option<String>,
    /// The application protocol, such as `http`.
    pub app_protocol: Option<String>,
    pub location: Location,
}

/// The host names under which the Ingress controller serves a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// At least one name, as written.
    pub hosts: Vec<Located<String>>,
    /// The container's HTTP port.
    pub port: Option<u16>,
    /// Whether the names get a certificate.
    pub tls: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtraHost {
    pub name: String,
    /// Its address; `None` for `host-gateway`.
    pub address: Option<IpAddr>,
    pub location: Location,
}

/// A volume, bind mount or tmpfs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    pub source: MountSource,
    /// The absolute path in the container, without a trailing slash.
    pub target: String,
    pub read_only: bool,
    pub location: Location,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountSource {
    Volume {
        /// A key of [`Project::volumes`](super::Project::volumes); `None` if it is anonymous.
        name: Option<String>,
        /// Do not fill an empty volume from the image.
        nocopy: bool,
        /// The directory of the volume to mount instead of its root.
        subpath: Option<String>,
    },
    /// A path on the host.
    Bind {
        /// The absolute path. It may not exist.
        path: PathBuf,
        /// Create a directory if nothing is there; true in the short form.
        create_host_path: bool,
        /// `shared`, `slave`, `private`, or one of these with `r` in front.
        propagation: Option<String>,
    },
    /// A file system in memory.
    Tmpfs {
        /// The limit in bytes.
        size: Option<u64>,
        mode: Option<u32>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumesFrom {
    pub service: String,
    pub read_only: bool,
    pub location: Location,
}

/// An entry of a service's `configs` or `secrets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileMount {
    /// A key of the project's configs or secrets.
    pub source: String,
    /// The absolute path in the container; by default `/SOURCE` or `/run/secrets/SOURCE`.
    pub target: String,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub mode: Option<u32>,
    pub location: Location,
}
