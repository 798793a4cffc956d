//! Type conversions between the agent's specs and Docker Engine API requests and responses, and the
//! Docker labels that the agent writes. No I/O.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use bollard::auth::DockerCredentials;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerUpdateBody, EndpointIpamConfig,
    EndpointSettings, HealthConfig, HostConfig, HostConfigLogConfig, ImageInspect, Ipam,
    IpamConfig, NetworkCreateRequest, NetworkingConfig, PortBinding, ResourcesUlimits,
    VolumeCreateRequest,
};
use jiff::Timestamp;
use quorate_objects::fnv;

use super::host::{ApiVersion, Host};
use super::{devices, mounts, sysctls};
use crate::{
    ContainerInfo, ContainerSpec, Cpu, Credentials, PidNamespace, PodRef, Resources, Role,
    RunState, SandboxSpec, Security, VolumeSpec,
};

/// Docker labels that the agent writes, and reads back to adopt containers after a restart.
pub mod label {
    pub const CLUSTER: &str = "quorate.dev/cluster";
    pub const NODE: &str = "quorate.dev/node";
    pub const NAMESPACE: &str = "quorate.dev/pod-namespace";
    pub const POD: &str = "quorate.dev/pod-name";
    pub const UID: &str = "quorate.dev/pod-uid";
    /// "sandbox", "init", "app" or "ephemeral".
    pub const ROLE: &str = "quorate.dev/role";
    /// The container's name in the pod spec.
    pub const CONTAINER: &str = "quorate.dev/container";
    /// The container's image as the pod names it.
    pub const IMAGE: &str = "quorate.dev/image";
    /// Number of earlier starts of the container.
    pub const ATTEMPT: &str = "quorate.dev/attempt";
    /// Number of consecutive quick failures before this attempt.
    pub const FAILURES: &str = "quorate.dev/failures";
    /// Id of the sandbox that the container joined.
    pub const SANDBOX: &str = "quorate.dev/sandbox";
    /// Termination grace period, in seconds.
    pub const GRACE: &str = "quorate.dev/grace-seconds";
    /// The `namespace/name` of the PVC that owns a volume.
    pub const CLAIM: &str = "quorate.dev/claim";
    /// The IDs of the devices from device plugins, as JSON. Always set, or the image could set it.
    pub const DEVICES: &str = "quorate.dev/allocated-devices";
    /// Hash of the spec from which the container was created.
    pub const HASH: &str = "quorate.dev/spec-hash";
}

/// Docker Hub, the default registry for image references without a host.
pub const HUB: &str = "docker.io";
const HUB_NAMES: [&str; 3] = ["index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"];
/// The sandbox image, which the agent builds locally.
pub const PAUSE_IMAGE: &str = quorate_objects::volume_access::HOLDER_IMAGE;
/// The OOM killer should pick a sandbox last: killing it frees no memory and takes down the pod's
/// network.
const SANDBOX_OOM_SCORE_ADJ: i64 = -998;
/// Cap on a sandbox's stop timeout. An exiting Docker waits for sandboxes, and systemd kills Docker
/// after 90 s by default.
const MAX_SANDBOX_STOP_SECONDS: u32 = 80;
/// The lowest CPU weight.
const SANDBOX_CPU_SHARES: i64 = 2;
/// Log rotation: maximum size of each file, and number of files per container.
const LOG_SIZE: (&str, &str) = ("16m", "3");
/// The kernel's highest pid limit. Without one, systemd limits a container to `DefaultTasksMax`,
/// which can be less than its pod may have.
const MAX_PIDS: i64 = 1 << 22;
/// Docker's CPU quota period, in microseconds.
const CPU_PERIOD: i64 = 100_000;
/// From this API version on, the containerd image store reports where an image was pulled from.
const IMAGE_IDENTITY_API: ApiVersion = (1, 53);

/// The cluster and node that own a set of Docker objects.
#[derive(Debug, Clone)]
pub struct Owner {
    pub cluster: String,
    pub node: String,
}

impl Owner {
    /// Label filters that select this node's containers, or only one pod's.
    #[must_use]
    pub fn filters(&self, pod_uid: Option<&str>) -> Vec<String> {
        let mut all = vec![
            format!("{}={}", label::CLUSTER, self.cluster),
            format!("{}={}", label::NODE, self.node),
        ];
        if let Some(uid) = pod_uid {
            all.push(format!("{}={uid}", label::UID));
        }
        all
    }

    #[must_use]
    pub fn network(&self) -> String {
        let short: String = self.cluster.chars().take(8).collect();
        format!("quorate-{short}-{}", self.node)
    }

    /// Name of the network's bridge interface. Hashed, because the kernel allows only 15 bytes.
    #[must_use]
    pub fn bridge(&self) -> String {
        let hash = fnv(&[self.cluster.as_bytes(), b"/", self.node.as_bytes()].concat());
        format!("qr{:012x}", hash & 0xffff_ffff_ffff)
    }

    /// The labels of this node, and `more`.
    pub(super) fn labels_with(&self, more: &[(&str, &str)]) -> HashMap<String, String> {
        let own = [(label::CLUSTER, self.cluster.as_str()), (label::NODE, self.node.as_str())];
        own.iter().chain(more).map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn labels(&self, pod: &PodRef, role: Role, attempt: u32) -> HashMap<String, String> {
        self.labels_with(&[
            (label::NAMESPACE, &pod.namespace),
            (label::POD, &pod.name),
            (label::UID, &pod.uid),
            (label::ROLE, role.as_str()),
            (label::ATTEMPT, &attempt.to_string()),
        ])
    }
}

/// Splits a reference such as "host:5000/a/b:tag" or "a@sha256:…" into repository and tag (or
/// digest). The tag defaults to "latest".
#[must_use]
pub fn split_reference(reference: &str) -> (&str, &str) {
    if let Some((repository, digest)) = reference.split_once('@') {
        return (repository, digest);
    }
    match reference.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, tag),
        _ => (reference, "latest"),
    }
}

/// The name under which the engine stores a pulled image: a digest replaces the tag.
#[must_use]
pub fn stored_name(reference: &str) -> String {
    match reference.split_once('@') {
        Some((name, digest)) => format!("{}@{digest}", split_reference(name).0),
        None => reference.to_owned(),
    }
}

#[must_use]
pub fn registry_of(image: &str) -> &str {
    match image.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => registry_host(host),
        _ => HUB,
    }
}

/// Extracts the registry host from an address such as `https://host/v1/`, normalizing Docker Hub's
/// aliases.
#[must_use]
pub fn registry_host(address: &str) -> &str {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = address.split_once('/').map_or(address, |(host, _)| host);
    let is_hub = HUB_NAMES.iter().chain([&HUB]).any(|name| name.eq_ignore_ascii_case(host));
    if is_hub { HUB } else { host }
}

/// The server address under which Docker keeps a registry's credentials.
#[must_use]
pub fn server_address(registry: &str) -> &str {
    if registry == HUB { "https://index.docker.io/v1/" } else { registry }
}

/// An image's "repository@digest" names, unless it is known to be from no registry. The containerd
/// image store has such names also for images that were built or loaded, which nobody can pull.
pub(super) fn registry_digests(image: &ImageInspect, api: ApiVersion) -> Vec<String> {
    // Only that store has descriptors.
    let reports_pulls = api >= IMAGE_IDENTITY_API && image.descriptor.is_some();
    let pulls = image.identity.as_ref().and_then(|identity| identity.pull.as_ref());
    if reports_pulls && pulls.is_none_or(Vec::is_empty) {
        return Vec::new();
    }
    image.repo_digests.clone().unwrap_or_default()
}

/// From an image's "repository@digest" names, picks the one whose repository matches `image`, or
/// else the first.
#[must_use]
pub fn digest_name<'a>(image: &str, names: &'a [String]) -> Option<&'a String> {
    // Docker abbreviates the names of Docker Hub. A reference may have a tag and a digest.
    fn repository(reference: &str) -> &str {
        let name = split_reference(split_reference(reference).0).0;
        name.trim_start_matches("docker.io/").trim_start_matches("library/")
    }
    let same = || names.iter().filter(|name| repository(name) == repository(image));
    let pinned = same().find(|name| split_reference(name).1 == split_reference(image).1);
    pinned.or_else(|| same().next()).or(names.first())
}

/// Converts registry credentials to Docker's type. The server address is set because some engines
/// send credentials only to the matching registry.
#[must_use]
pub fn credentials(of: &Credentials) -> DockerCredentials {
    DockerCredentials {
        username: Some(of.username.clone()),
        password: Some(of.password.clone()),
        serveraddress: Some(server_address(&of.registry).to_owned()),
        ..Default::default()
    }
}

/// A human-readable container name. The agent itself identifies containers by their labels.
#[must_use]
pub fn container_name(pod: &PodRef, container: &str, attempt: u32) -> String {
    format!("qr_{container}_{}_{}_{}_{attempt}", pod.name, pod.namespace, pod.uid)
}

#[must_use]
pub fn network(owner: &Owner, cidr: &str) -> NetworkCreateRequest {
    NetworkCreateRequest {
        name: owner.network(),
        driver: Some("bridge".into()),
        ipam: Some(Ipam {
            config: Some(vec![IpamConfig { subnet: Some(cidr.to_owned()), ..Default::default() }]),
            ..Default::default()
        }),
        options: Some(HashMap::from([(
            "com.docker.network.bridge.name".to_owned(),
            owner.bridge(),
        )])),
        labels: Some(owner.labels_with(&[])),
        ..Default::default()
    }
}

#[must_use]
pub fn volume(owner: &Owner, spec: &VolumeSpec) -> VolumeCreateRequest {
    let user = match &spec.pod_uid {
        Some(uid) => (label::UID, uid.as_str()),
        None => (label::CLAIM, spec.claim.as_str()),
    };
    VolumeCreateRequest {
        name: Some(spec.name.clone()),
        driver: spec.driver.clone(),
        driver_opts: (!spec.options.is_empty()).then(|| spec.options.clone().into_iter().collect()),
        labels: Some(owner.labels_with(&[user])),
        ..Default::default()
    }
}

fn none_if_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    if list.is_empty() { None } else { Some(list) }
}

fn log_config() -> HostConfigLogConfig {
    let (size, files) = LOG_SIZE;
    HostConfigLogConfig {
        typ: Some("json-file".into()),
        config: Some(HashMap::from([
            ("max-size".to_owned(), size.to_owned()),
            ("max-file".to_owned(), files.to_owned()),
        ])),
    }
}

#[must_use]
pub fn sandbox(owner: &Owner, engine: &Host, spec: &SandboxSpec) -> ContainerCreateBody {
    let mut bindings: HashMap<String, Option<Vec<PortBinding>>> = HashMap::new();
    for port in &spec.ports {
        let key = format!("{}/{}", port.container_port, port.protocol);
        bindings.entry(key).or_default().get_or_insert_default().push(PortBinding {
            host_ip: Some(port.host_ip.clone()),
            host_port: Some(port.host_port.to_string()),
        });
    }
    let (sysctls, driver_opts) =
        sysctls::split(&spec.sysctls, engine.endpoint_sysctls && !spec.host_network);
    let host = HostConfig {
        network_mode: Some(if spec.host_network { "host".into() } else { owner.network() }),
        port_bindings: (!bindings.is_empty()).then(|| bindings.clone()),
        dns: none_if_empty(spec.dns.servers.clone()),
        dns_search: none_if_empty(spec.dns.searches.clone()),
        dns_options: none_if_empty(spec.dns.options.clone()),
        sysctls: (!sysctls.is_empty()).then_some(sysctls),
        ipc_mode: Some(if spec.host_ipc { "host" } else { "shareable" }.into()),
        cgroup_parent: spec.cgroup_parent.clone(),
        cpu_shares: Some(SANDBOX_CPU_SHARES),
        oom_score_adj: Some(engine.oom_score_adj(SANDBOX_OOM_SCORE_ADJ)),
        log_config: Some(log_config()),
        runtime: spec.handler.clone(),
        ..Default::default()
    };
    let has_endpoint = spec.address.is_some() || driver_opts.is_some();
    let endpoint = EndpointSettings {
        ipam_config: spec.address.map(|address: Ipv4Addr| EndpointIpamConfig {
            ipv4_address: Some(address.to_string()),
            ..Default::default()
        }),
        driver_opts,
        ..Default::default()
    };
    ContainerCreateBody {
        image: Some(PAUSE_IMAGE.into()),
        hostname: (!spec.host_network).then(|| spec.hostname.clone()),
        exposed_ports: none_if_empty(bindings.into_keys().collect()),
        labels: Some(owner.labels(&spec.pod, Role::Sandbox, spec.attempt)),
        // An exiting Docker signals all containers at once. The sandbox must keep the network up
        // during the other containers' grace period, so its stop signal only suspends it. The agent
        // kills it afterwards.
        stop_signal: Some("SIGSTOP".into()),
        stop_timeout: Some(i64::from(spec.grace.saturating_add(1).min(MAX_SANDBOX_STOP_SECONDS))),
        host_config: Some(host),
        networking_config: has_endpoint.then(|| NetworkingConfig {
            endpoints_config: Some(HashMap::from([(owner.network(), endpoint)])),
        }),
        ..Default::default()
    }
}

fn security_options(security: &Security) -> Vec<String> {
    let flags = [
        (security.no_new_privileges, "no-new-privileges"),
        (security.unconfined, "seccomp=unconfined"),
    ];
    let flags = flags.into_iter().filter(|(wanted, _)| *wanted).map(|(_, flag)| flag.to_owned());
    let apparmor = security.apparmor.iter().map(|profile| format!("apparmor={profile}"));
    let selinux = security.selinux.iter().map(|part| format!("label={part}"));
    flags.chain(apparmor).chain(selinux).collect()
}

#[must_use]
pub fn container(owner: &Owner, engine: &Host, spec: &ContainerSpec) -> ContainerCreateBody {
    let mut labels = owner.labels(&spec.pod, spec.role, spec.attempt);
    for (key, value) in [
        (label::CONTAINER, spec.name.clone()),
        (label::IMAGE, spec.image.clone()),
        (label::FAILURES, spec.failures.to_string()),
        (label::SANDBOX, spec.sandbox.clone()),
        (label::GRACE, spec.grace.to_string()),
        (label::DEVICES, serde_json::json!(spec.security.allocated).to_string()),
        (label::HASH, format!("{:016x}", fnv(format!("{spec:?}").as_bytes()))),
    ] {
        labels.insert(key.to_owned(), value);
    }
    let mounts = mounts::convert(&spec.binds, &engine.info);
    let (security, Resources { cpu, memory_limit }) = (&spec.security, spec.resources);
    let open_files = |limit| ResourcesUlimits {
        name: Some("nofile".into()),
        soft: Some(limit),
        hard: Some(limit),
    };
    let sandbox = format!("container:{}", spec.sandbox);
    let host = HostConfig {
        network_mode: Some(sandbox.clone()),
        ipc_mode: Some(if spec.host_ipc { "host".to_owned() } else { sandbox }),
        pid_mode: match &spec.pid {
            PidNamespace::Own => None,
            PidNamespace::Host => Some("host".to_owned()),
            PidNamespace::Of(id) => Some(format!("container:{id}")),
        },
        binds: none_if_empty(mounts.relabelled),
        mounts: none_if_empty(mounts.structured),
        cgroup_parent: spec.cgroup_parent.clone(),
        cpu_shares: cpu.shares,
        cpu_period: cpu.quota.map(|_| CPU_PERIOD),
        cpu_quota: cpu.quota,
        memory: memory_limit,
        // Setting this equal to the memory limit disables swap.
        memory_swap: memory_limit,
        oom_score_adj: Some(engine.oom_score_adj(spec.oom_score_adj)),
        pids_limit: spec.cgroup_parent.as_ref().map(|_| MAX_PIDS),
        ulimits: engine.open_files.map(|limit| vec![open_files(limit)]),
        group_add: none_if_empty(security.groups.clone()),
        privileged: Some(security.privileged),
        readonly_rootfs: Some(security.read_only),
        security_opt: none_if_empty(security_options(security)),
        cap_add: none_if_empty(security.cap_add.clone()),
        cap_drop: none_if_empty(security.cap_drop.clone()),
        devices: none_if_empty(security.devices.paths.iter().map(devices::mapping).collect()),
        device_requests: none_if_empty(
            security.devices.requests.iter().map(devices::request).collect(),
        ),
        log_config: Some(log_config()),
        runtime: spec.handler.clone(),
        ..Default::default()
    };
    ContainerCreateBody {
        image: Some(spec.local_image.as_ref().unwrap_or(&spec.image).clone()),
        user: (!security.user.is_empty()).then(|| security.user.clone()),
        env: none_if_empty(spec.env.clone()),
        entrypoint: none_if_empty(spec.command.clone()),
        // A command without arguments must not inherit the image's arguments.
        cmd: if spec.command.is_empty() {
            none_if_empty(spec.args.clone())
        } else {
            Some(spec.args.clone())
        },
        working_dir: (!spec.working_dir.is_empty()).then(|| spec.working_dir.clone()),
        labels: Some(labels),
        tty: Some(spec.tty),
        open_stdin: Some(spec.stdin),
        // Without `stdin_once`, Docker ends an attached stream when its input closes, and the
        // process never sees EOF.
        stdin_once: Some(spec.stdin_once),
        stop_timeout: Some(i64::from(spec.grace)),
        stop_signal: spec.stop_signal.clone(),
        // Pods have probes; Kubernetes never runs an image's HEALTHCHECK.
        healthcheck: Some(HealthConfig { test: Some(vec!["NONE".into()]), ..Default::default() }),
        host_config: Some(host),
        ..Default::default()
    }
}

/// The update request that changes a running container's limits. Docker cannot remove a memory
/// limit.
#[must_use]
pub fn update(resources: &Resources) -> ContainerUpdateBody {
    ContainerUpdateBody {
        cpu_shares: resources.cpu.shares,
        cpu_period: Some(CPU_PERIOD),
        // An omitted value would keep the old quota.
        cpu_quota: Some(resources.cpu.quota.unwrap_or(-1)),
        memory: resources.memory_limit,
        memory_swap: resources.memory_limit,
        ..Default::default()
    }
}

/// Converts a Docker inspection to a `ContainerInfo`; `None` if the container lacks the agent's
/// labels.
#[must_use]
pub fn record(
    owner: &Owner,
    engine: &Host,
    inspected: ContainerInspectResponse,
) -> Option<ContainerInfo> {
    let config = inspected.config.unwrap_or_default();
    let labels = config.labels.unwrap_or_default();
    let text = |key: &str| labels.get(key).cloned().unwrap_or_default();
    let number = |key: &str| labels.get(key).and_then(|v| v.parse().ok()).unwrap_or(0);
    let state = inspected.state.unwrap_or_default();
    let running = state.running.unwrap_or(false);
    let started_at = time(state.started_at.as_deref());
    let run_state = match (running, started_at) {
        (true, _) => RunState::Running,
        (false, None) => RunState::Created,
        (false, Some(_)) => RunState::Exited,
    };
    let networks = inspected.network_settings.and_then(|n| n.networks).unwrap_or_default();
    let ip = networks.get(&owner.network()).and_then(|n| n.ip_address.as_deref());
    let limits = inspected.host_config.unwrap_or_default();
    let set = |value: Option<i64>| value.filter(|value| *value > 0);
    let local = engine.info.local;
    let (namespace, name) = (text(label::NAMESPACE), text(label::POD));
    let pod = PodRef { namespace, name, uid: text(label::UID) };
    let image_volumes = mounts::image_volumes(inspected.mounts.unwrap_or_default(), &pod.uid);
    Some(ContainerInfo {
        id: inspected.id?,
        pod,
        role: Role::parse(&text(label::ROLE))?,
        container: text(label::CONTAINER),
        attempt: number(label::ATTEMPT),
        failures: number(label::FAILURES),
        sandbox: text(label::SANDBOX),
        grace: number(label::GRACE),
        image: labels.get(label::IMAGE).cloned().or(config.image).unwrap_or_default(),
        image_id: inspected.image.unwrap_or_default(),
        state: run_state,
        created_at: time(inspected.created.as_deref()).unwrap_or(Timestamp::UNIX_EPOCH),
        started_at,
        finished_at: if running { None } else { time(state.finished_at.as_deref()) },
        exit_code: state.exit_code.and_then(|c| i32::try_from(c).ok()).unwrap_or(-1),
        oom_killed: state.oom_killed.unwrap_or(false),
        error: state.error.unwrap_or_default(),
        ip: ip.and_then(|text| text.parse().ok()),
        unready: false,
        pid: set(state.pid).filter(|_| local && running).and_then(|pid| u32::try_from(pid).ok()),
        resources: Resources {
            cpu: Cpu { shares: set(limits.cpu_shares), quota: set(limits.cpu_quota) },
            memory_limit: set(limits.memory),
        },
        log_path: inspected.log_path.filter(|path| local && !path.is_empty()).map(Into::into),
        image_volumes,
        devices: serde_json::from_str(&text(label::DEVICES)).unwrap_or_default(),
    })
}

/// Parses a Docker timestamp. Docker uses the year 1 for "never".
fn time(text: Option<&str>) -> Option<Timestamp> {
    let time: Timestamp = text?.parse().ok()?;
    (time > Timestamp::UNIX_EPOCH).then_some(time)
}

#[cfg(test)]
#[path = "spec_test.rs"]
pub(crate) mod tests;
