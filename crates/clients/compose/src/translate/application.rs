//! What a translation takes and returns.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use quorate_objects::own::release::Dependency;
use serde_json::Value;

use super::ImageConfig;
use crate::Diagnostic;

/// The annotation of a workload that holds its [`ImageVolumes`] as JSON, so that an unchanged image
/// need not be inspected again.
pub const IMAGE_VOLUMES_ANNOTATION: &str = "compose.quorate.dev/image-volumes";

pub use quorate_objects::compose::IMAGE_ID_ANNOTATION;

/// The annotation of a pod template whose image is an [`ImagePin::Id`]: the image's name.
pub const IMAGE_NAME_ANNOTATION: &str = "compose.quorate.dev/image-name";

/// The annotation of an anonymous volume's PVC: its path in the container.
pub const MOUNT_ANNOTATION: &str = "compose.quorate.dev/mount-path";

/// The annotation of a Secret that holds its entry of [`TranslateOptions::salts`].
pub const SALT_ANNOTATION: &str = "compose.quorate.dev/salt";

/// The label of the nodes that run on a master's machine, which are Swarm's managers.
pub const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

/// What a translation needs to know besides the project.
#[derive(Debug, Clone, Default)]
pub struct TranslateOptions {
    /// The namespace of all objects. Default: the project's name, as a DNS label.
    pub namespace: Option<String>,
    /// What the services' image names stand for now, by [`Workload::service`]. It goes into the pod
    /// templates, so that another image under the same name replaces the pods.
    pub pins: BTreeMap<String, ImagePin>,
    /// What the services' images declare, by [`Workload::service`].
    pub image_volumes: BTreeMap<String, ImageVolumes>,
    /// Secret, random texts, by [`Workload::service`]. They go into the hashes that name Secrets, so
    /// that a name confirms no guess of the content. A service without one has its environment in
    /// its pod template.
    pub salts: BTreeMap<String, String>,
    /// The settings of their images, likewise. None if the caller does not inspect images.
    pub image_configs: Option<BTreeMap<String, ImageConfig>>,
    /// The services that `restart: on-failure` does not turn into Jobs, by [`Workload::name`].
    pub long_running: BTreeSet<String>,
    /// Existing PVCs to use for anonymous volumes, by [`Workload::name`] and path in the container.
    pub inherited_claims: BTreeMap<(String, String), String>,
    /// The services that get no virtual IP because the nodes cannot serve one, by [`Workload::name`].
    pub without_virtual_ip: BTreeSet<String>,
    /// All masters and nodes are on one machine, so `node.role` cannot tell nodes apart.
    pub single_machine: bool,
}

/// The exact image that a service runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImagePin {
    /// A reference with a digest, which every node can fetch.
    Digest(String),
    /// The ID of an image in a Docker daemon that all nodes share.
    Id(String),
    /// An ID that is only recorded, because some nodes may have another image. Pods use the name.
    Recorded(String),
}

/// The `VOLUME`s of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageVolumes {
    /// The image's name or ID; empty if `paths` is only a guess.
    pub image: String,
    /// Absolute paths in the container.
    pub paths: BTreeSet<String>,
}

/// Services that run on one node because their data is there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataGroup {
    /// Each one's [`Workload::service`].
    pub services: BTreeSet<String>,
    /// The outermost host paths that they write to, each with the name of the PVC that pins it.
    pub directories: BTreeMap<PathBuf, String>,
    /// Their named volumes, except external ones.
    pub volumes: Vec<DockerVolume>,
    /// The anonymous volumes that outlive their pods.
    pub anonymous: Vec<AnonymousVolume>,
}

impl DataGroup {
    /// The PVCs that the pods of all of the services list, mounted or not.
    pub fn shared_claims(&self) -> impl Iterator<Item = &String> {
        self.volumes.iter().map(|volume| &volume.claim).chain(self.directories.values())
    }

    /// All of its PVCs.
    pub fn claims(&self) -> impl Iterator<Item = &String> {
        self.shared_claims().chain(self.anonymous.iter().map(|volume| &volume.claim))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DockerVolume {
    /// The name that Docker Compose gives it.
    pub name: String,
    pub claim: String,
}

/// An anonymous volume of a service with one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnonymousVolume {
    /// Its [`Workload::service`].
    pub service: String,
    /// Its path in the container.
    pub target: String,
    pub claim: String,
}

/// A project as Kubernetes objects.
#[derive(Debug, Clone)]
pub struct Application {
    /// The value of the project label.
    pub project: String,
    /// The namespace that every object names. The Namespace itself is not among the objects.
    pub namespace: String,
    /// PVCs and NetworkPolicies. They are applied before any workload.
    pub shared: Vec<Value>,
    /// One for each enabled service, each after those that it depends on.
    pub workloads: Vec<Workload>,
    /// Objects that the file declares `external`, which must exist in the namespace.
    pub external: Vec<External>,
    /// The services that have data on a node.
    pub data: Vec<DataGroup>,
    /// Settings that have no effect, or another one than in Docker Compose.
    pub warnings: Vec<Diagnostic>,
}

impl Application {
    /// Every object, in an order in which they can be applied.
    pub fn objects(&self) -> impl Iterator<Item = &Value> {
        let workloads = self.workloads.iter();
        self.shared.iter().chain(
            workloads.flat_map(|workload| workload.supporting.iter().chain([&workload.object])),
        )
    }
}

/// One service of the project.
#[derive(Debug, Clone)]
pub struct Workload {
    /// The service's name in the Compose file.
    pub service: String,
    /// The name of [`Self::object`] and of its container, and the value of the service label.
    pub name: String,
    pub kind: WorkloadKind,
    /// Whether it is a Job that is known to end. A Job that only stands for a `restart` policy may be
    /// a server, so nobody should wait for it to complete.
    pub must_complete: bool,
    /// The object that runs the pods. Apply it once [`Self::dependencies`] are met.
    pub object: Value,
    /// Its Services, ConfigMaps, Secrets, PVCs, NetworkPolicies and Ingress. They can be applied at
    /// any time before.
    pub supporting: Vec<Value>,
    /// Whether its pods have a readiness probe, so that "ready" means "healthy".
    pub has_healthcheck: bool,
    /// How long its healthcheck may fail before Docker would call it unhealthy.
    pub unhealthy_after: Option<Duration>,
    /// The enabled services that it waits for.
    pub dependencies: Vec<Dependency>,
    pub build: Option<Build>,
}

impl Workload {
    /// The URLs of its Ingress.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        let ingress = self.supporting.iter().find(|object| object["kind"] == "Ingress");
        let Some(spec) = ingress.map(|ingress| &ingress["spec"]) else { return Vec::new() };
        let scheme = if spec["tls"].is_null() { "http" } else { "https" };
        let rules = spec["rules"].as_array().into_iter().flatten();
        rules.filter_map(|rule| Some(format!("{scheme}://{}", rule["host"].as_str()?))).collect()
    }
}

/// The kind of object that runs a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkloadKind {
    /// A long-running service.
    Deployment,
    /// `deploy.mode: global`.
    DaemonSet,
    /// A service that is not restarted once it has completed.
    Job,
}

/// An image that the local Docker builds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Build {
    /// The name that the pods use.
    pub image: String,
    /// The arguments of `docker`, from `build` to the context. They tag the image.
    pub arguments: Vec<String>,
    /// The standard input of that command: an inline Dockerfile.
    pub stdin: Option<String>,
    /// The directory to run the command in.
    pub directory: PathBuf,
    /// Whether to build even if the image exists (`pull_policy: build`).
    pub always: bool,
}

/// An object that the project uses but does not own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct External {
    /// `PersistentVolumeClaim`, `ConfigMap` or `Secret`.
    pub kind: &'static str,
    /// Its name in [`Application::namespace`].
    pub name: String,
    /// The key that a ConfigMap or Secret must have.
    pub key: Option<String>,
}
