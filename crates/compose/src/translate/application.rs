//! What a translation takes and returns.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use crate::Diagnostic;

/// The label that names the project, on every object and pod. See [`Application::project`].
pub const PROJECT_LABEL: &str = "compose.quorate.dev/project";

/// The label that names the service, on its objects and pods. See [`Workload::name`].
pub const SERVICE_LABEL: &str = "compose.quorate.dev/service";

/// The annotation of a pod that holds its service's name as the Compose file spells it.
pub const SERVICE_NAME_ANNOTATION: &str = "compose.quorate.dev/service-name";

/// The annotation of a workload that lists the services it depends on, separated by commas. It is
/// not in the pod template, so a change replaces no pod.
pub const DEPENDS_ON_ANNOTATION: &str = "compose.quorate.dev/depends-on";

/// The annotation of a Job that holds a hash of its spec. A Job's pod template is immutable, so a
/// stored Job with another hash must be deleted and created again.
pub const SPEC_HASH_ANNOTATION: &str = "compose.quorate.dev/spec-hash";

/// What a translation needs to know besides the project.
#[derive(Debug, Clone, Default)]
pub struct TranslateOptions {
    /// The namespace of all objects. Default: the project's name, as a DNS label.
    pub namespace: Option<String>,
    /// The ids of locally built images, by [`Build::image`]. They go into the pod templates, so
    /// that a rebuild under the same name replaces the pods.
    pub image_ids: BTreeMap<String, String>,
}

/// A project as Kubernetes objects.
#[derive(Debug, Clone)]
pub struct Application {
    /// The value of [`PROJECT_LABEL`].
    pub project: String,
    /// The namespace that every object names. The Namespace itself is not among the objects.
    pub namespace: String,
    /// PVCs and NetworkPolicies. They are applied before any workload.
    pub shared: Vec<Value>,
    /// One for each enabled service, each after those that it depends on.
    pub workloads: Vec<Workload>,
    /// Objects that the file declares `external`, which must exist in the namespace.
    pub external: Vec<External>,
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
    /// The name of [`Self::object`] and of its container, and the value of [`SERVICE_LABEL`].
    pub name: String,
    /// The kind of [`Self::object`].
    pub kind: WorkloadKind,
    /// Whether it is a Job that is known to end. A Job that only stands for `restart: "no"` may be
    /// a server, so nobody should wait for it to complete.
    pub must_complete: bool,
    /// The object that runs the pods. Apply it once [`Self::dependencies`] are met.
    pub object: Value,
    /// Its Services, ConfigMaps, Secrets and NetworkPolicy. They can be applied at any time before.
    pub supporting: Vec<Value>,
    /// Whether its pods have a readiness probe, so that "ready" means "healthy".
    pub has_healthcheck: bool,
    /// How long its healthcheck may fail before Docker would call it unhealthy.
    pub unhealthy_after: Option<Duration>,
    /// The enabled services that it waits for.
    pub dependencies: Vec<Dependency>,
    /// Its published ports.
    pub ports: Vec<PublishedPort>,
    /// The image to build for it.
    pub build: Option<Build>,
}

/// The kind of object that runs a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkloadKind {
    /// A long-running service.
    Deployment,
    /// `deploy.mode: global`.
    DaemonSet,
    /// A service that is not restarted once it has completed. See [`SPEC_HASH_ANNOTATION`].
    Job,
}

/// A service that another one waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dependency {
    /// Its [`Workload::service`].
    pub service: String,
    /// The state to wait for.
    pub wait_for: WaitFor,
    /// If false, its failure is only a warning.
    pub required: bool,
}

/// The state of a dependency that lets a service start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitFor {
    /// Its containers have started.
    Started,
    /// Its pods are ready.
    Healthy,
    /// Its Job is complete.
    Completed,
}

/// A port that is reachable from outside the project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedPort {
    /// The container's port.
    pub target: u16,
    /// `TCP` or `UDP`.
    pub protocol: &'static str,
    /// Where clients connect.
    pub exposure: Exposure,
}

/// How a port is published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exposure {
    /// At the addresses in the status of a LoadBalancer Service.
    LoadBalancer {
        /// The Service's name.
        service: String,
        /// The port at those addresses.
        port: u16,
    },
    /// On every node, at a port that the cluster chooses.
    NodePort {
        /// The Service's name.
        service: String,
        /// The name of the Service's port whose `nodePort` it is.
        port_name: String,
    },
    /// Only on the node that runs the pod.
    HostPort {
        /// The address that it is bound to. Default: all of the node's.
        address: Option<String>,
        /// The port at that address.
        port: u16,
    },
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
