//! Runtime spec builder: converts a Pod into sandbox and container specs, with all references
//! resolved and all defaults applied.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use k8s_openapi::api::core::v1::{Container, Pod, PodSecurityContext, SecurityContext, Volume};
use quorate_objects::{quantity, runtime_handler};

use super::env::{NodeValues, expand, variables};
use super::volumes::{self, safe_path, service_account};
use super::{etc_files, plan, termination};
use crate::assignments::lookup::Lookup;
use crate::runtime::{
    Bind, ContainerSpec, Cpu, Dns, HostPort, MountSource, PidNamespace, PodRef, PullPolicy, Role,
    SandboxSpec, Security,
};

/// Kubernetes' default.
const DEFAULT_GRACE_SECONDS: u32 = 30;

/// Who a pod is.
#[must_use]
pub fn pod_ref(pod: &Pod) -> PodRef {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    PodRef {
        namespace: text(&pod.metadata.namespace),
        name: text(&pod.metadata.name),
        uid: text(&pod.metadata.uid),
    }
}

/// Seconds that the pod's containers get to stop.
#[must_use]
pub fn grace(pod: &Pod) -> u32 {
    let deleting = pod.metadata.deletion_grace_period_seconds;
    let own = pod.spec.as_ref().and_then(|s| s.termination_grace_period_seconds);
    deleting.or(own).and_then(|s| u32::try_from(s).ok()).unwrap_or(DEFAULT_GRACE_SECONDS)
}

/// The OCI runtime that the pod's RuntimeClass selects.
///
/// # Errors
/// If the pod has a class whose handler is unknown. It must not get a sandbox then.
pub fn handler(pod: &Pod) -> Result<Option<String>, String> {
    let Some(spec) = &pod.spec else { return Ok(None) };
    Ok(runtime_handler::of_pod(spec)?.map(str::to_owned))
}

/// The pod's sandbox. `server` is the node's name server for the cluster's names.
#[must_use]
pub fn sandbox(pod: &Pod, attempt: u32, host_ip: IpAddr, server: Option<Ipv4Addr>) -> SandboxSpec {
    let spec = pod.spec.clone().unwrap_or_default();
    let host_network = spec.host_network == Some(true);
    let mut ports = Vec::new();
    for port in spec.containers.iter().flat_map(|c| c.ports.iter().flatten()) {
        let (Some(host_port), false) = (port.host_port, host_network) else { continue };
        let number = |n: i32| u16::try_from(n).unwrap_or_default();
        ports.push(HostPort {
            // The node's own address: several nodes may share a host.
            host_ip: port.host_ip.clone().unwrap_or_else(|| host_ip.to_string()),
            host_port: number(host_port),
            container_port: number(port.container_port),
            protocol: port.protocol.as_deref().unwrap_or("TCP").to_lowercase(),
        });
    }
    let aliases = spec.host_aliases.iter().flatten();
    let extra_hosts = aliases
        .flat_map(|a| a.hostnames.iter().flatten().map(move |name| format!("{name}:{}", a.ip)))
        .collect();
    SandboxSpec {
        pod: pod_ref(pod),
        attempt,
        handler: handler(pod).unwrap_or_default(),
        hostname: etc_files::hostname(pod),
        host_network,
        address: None,
        ports,
        extra_hosts,
        dns: etc_files::resolver(pod, server, &Dns::default()),
        sysctls: spec
            .security_context
            .and_then(|s| s.sysctls)
            .unwrap_or_default()
            .into_iter()
            .map(|s| (s.name, s.value))
            .collect(),
        annotations: pod.metadata.annotations.clone().unwrap_or_default(),
    }
}

/// When to pull a container's image: what it says, or Kubernetes' rule by the tag.
#[must_use]
pub fn pull_policy(container: &Container) -> PullPolicy {
    let image = container.image.as_deref().unwrap_or_default();
    let last = image.rsplit('/').next().unwrap_or_default();
    match container.image_pull_policy.as_deref() {
        Some("Always") => PullPolicy::Always,
        Some("Never") => PullPolicy::Never,
        Some(_) => PullPolicy::IfNotPresent,
        None if last.ends_with(":latest") || !last.contains([':', '@']) => PullPolicy::Always,
        None => PullPolicy::IfNotPresent,
    }
}

/// Parameters of a container to create that do not come from the Pod.
#[derive(Debug, Clone)]
pub struct CreateParams<'a> {
    /// Init or app.
    pub role: Role,
    /// See `ContainerInfo::attempt`.
    pub attempt: u32,
    /// See `ContainerInfo::failures`.
    pub failures: u32,
    /// Id of the sandbox.
    pub sandbox: &'a str,
}

/// Inputs for preparing a pod's volumes.
pub struct VolumeInputs<'a> {
    /// The agent's data directory.
    pub folder: &'a Path,
    /// Where those of claims are.
    pub claimed: BTreeMap<String, MountSource>,
    /// Tokens of the pod's service account.
    pub tokens: service_account::TokenFiles,
    /// The node's cluster DNS server, for `/etc/resolv.conf`.
    pub dns_server: Option<Ipv4Addr>,
}

/// A container of the pod. Makes or refreshes the pod's volumes on the way; a node that keeps
/// nothing has none. `image_user`: as whom the image's program runs, where that counts.
///
/// # Errors
/// What is missing or wrong, in words: the reason is CreateContainerConfigError.
pub fn container(
    volumes: Option<VolumeInputs<'_>>,
    pod: &Pod,
    container: &Container,
    params: &CreateParams<'_>,
    lookup: &dyn Lookup,
    node: &NodeValues,
    image_user: &str,
) -> Result<ContainerSpec, String> {
    let pod_spec = pod.spec.as_ref().ok_or("the pod has no spec")?;
    let env = variables(pod, container, lookup, node)?;
    let binds = match volumes {
        Some(VolumeInputs { folder, claimed, tokens, dns_server }) => {
            let mut places = volumes::prepare(folder, pod, lookup, node, &tokens)?;
            places.extend(claimed);
            let mut binds = binds(pod, container, &places, &env)?;
            binds.push(termination_log(folder, pod, container, params.attempt)?);
            let sandbox = etc_files::Sandbox { id: params.sandbox, ip: &node.pod_ip, dns_server };
            let files = etc_files::binds(folder, pod, container, sandbox);
            binds.extend(files.map_err(|e| format!("failed to write resolv.conf and hosts: {e}"))?);
            binds
        }
        None => Vec::new(),
    };
    let words = |list: &Option<Vec<String>>| -> Vec<String> {
        list.iter().flatten().map(|word| expand(word, &env)).collect()
    };
    Ok(ContainerSpec {
        pod: pod_ref(pod),
        role: params.role,
        sidecar: params.role == Role::Init && plan::is_sidecar(container),
        name: container.name.clone(),
        attempt: params.attempt,
        failures: params.failures,
        sandbox: params.sandbox.to_owned(),
        host_network: pod_spec.host_network == Some(true),
        // An unknown handler prevents new sandboxes, so this one is an older agent's, and has the
        // default runtime.
        handler: handler(pod).unwrap_or_default(),
        pid: match (pod_spec.host_pid, pod_spec.share_process_namespace) {
            (Some(true), _) => PidNamespace::Host,
            (_, Some(true)) => PidNamespace::Of(params.sandbox.to_owned()),
            _ => PidNamespace::Own,
        },
        grace: grace(pod),
        image: container.image.clone().unwrap_or_default(),
        command: words(&container.command),
        args: words(&container.args),
        working_dir: container.working_dir.clone().unwrap_or_default(),
        env: env.iter().map(|(key, value)| format!("{key}={value}")).collect(),
        binds,
        cpu: cpu(container),
        memory_limit: limit(container, "memory").map(quantity::bytes),
        security: security(
            pod_spec.security_context.as_ref(),
            container.security_context.as_ref(),
            image_user,
        )?,
        tty: container.tty == Some(true),
        stdin: container.stdin == Some(true),
        stdin_once: container.stdin_once == Some(true),
    })
}

/// The mount of a container's termination message file.
fn termination_log(
    folder: &Path,
    pod: &Pod,
    container: &Container,
    attempt: u32,
) -> Result<Bind, String> {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let file = termination::prepare(folder, uid, &container.name, attempt);
    let file = file.map_err(|e| format!("terminationMessagePath: {e}"))?;
    let path = container.termination_message_path.clone().filter(|path| !path.is_empty());
    Ok(Bind {
        source: MountSource::Path(file),
        target: path.unwrap_or_else(|| termination::PATH.to_owned()),
        read_only: false,
    })
}

/// What a container mounts.
fn binds(
    pod: &Pod,
    container: &Container,
    places: &BTreeMap<String, MountSource>,
    env: &BTreeMap<String, String>,
) -> Result<Vec<Bind>, String> {
    let mut binds = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let place = places
            .get(&mount.name)
            .ok_or_else(|| format!("volume \"{}\" not found in the pod spec", mount.name))?;
        let path = match (&mount.sub_path, &mount.sub_path_expr) {
            (Some(path), _) if !path.is_empty() => Some(path.clone()),
            (_, Some(path)) if !path.is_empty() => Some(expand(path, env)),
            _ => None,
        };
        let source = match path {
            Some(path) => {
                let made = safe_path::make(place.path(), Path::new(&path));
                MountSource::Path(made.map_err(|e| format!("subPath \"{path}\": {e}"))?)
            }
            None => place.clone(),
        };
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let volume = volumes.find(|volume| volume.name == mount.name);
        binds.push(Bind {
            source,
            target: mount.mount_path.clone(),
            read_only: mount.read_only == Some(true) || volume.is_some_and(is_read_only),
        });
    }
    Ok(binds)
}

/// May no container write to it, whatever its mount says? The node itself writes to volumes of files
/// and trusts what it finds there.
fn is_read_only(volume: &Volume) -> bool {
    let claim = volume.persistent_volume_claim.as_ref();
    volumes::has_files(volume) || claim.and_then(|claim| claim.read_only) == Some(true)
}

type Quantity = k8s_openapi::apimachinery::pkg::api::resource::Quantity;

fn limit<'a>(container: &'a Container, name: &str) -> Option<&'a Quantity> {
    container.resources.as_ref()?.limits.as_ref()?.get(name)
}

/// Shares by the request (1024 a core, as Kubernetes has it), quota by the limit.
fn cpu(container: &Container) -> Cpu {
    let requests = container.resources.as_ref().and_then(|r| r.requests.as_ref());
    let limit = limit(container, "cpu").map(quantity::cpu_millis);
    let request = requests.and_then(|r| r.get("cpu")).map(quantity::cpu_millis).or(limit);
    Cpu {
        shares: request.map(|m| (m * 1024 / 1000).clamp(2, 262_144)),
        quota: limit.map(|m| (m * 100).max(1000)),
    }
}

/// Does only its image say as whom the container runs, and does that count: because it must not
/// be root, or because it runs as a member of another group?
#[must_use]
pub fn leaves_user_to_image(pod: &Pod, container: &Container) -> bool {
    let pod = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let identity = RunAs::of(pod, container.security_context.as_ref());
    identity.user.is_none() && (identity.non_root || identity.group.is_some())
}

/// User and group of a container. Its security context overrides the pod's.
struct RunAs {
    user: Option<i64>,
    group: Option<i64>,
    non_root: bool,
}

impl RunAs {
    fn of(pod: Option<&PodSecurityContext>, container: Option<&SecurityContext>) -> Self {
        let non_root = container.and_then(|c| c.run_as_non_root);
        Self {
            user: container.and_then(|c| c.run_as_user).or(pod.and_then(|p| p.run_as_user)),
            group: container.and_then(|c| c.run_as_group).or(pod.and_then(|p| p.run_as_group)),
            non_root: non_root.or(pod.and_then(|p| p.run_as_non_root)) == Some(true),
        }
    }

    /// In Docker's form: "uid" or "uid:gid"; empty: the image's.
    ///
    /// # Errors
    /// When it would be root and must not be.
    fn resolve(&self, image_user: &str) -> Result<String, String> {
        match (self.user, self.non_root) {
            (Some(0), true) => return Err("runAsNonRoot is set and runAsUser is 0".into()),
            (None, true) => check_non_root(image_user)?,
            _ => {}
        }
        // With only a group it stays the image's user, whose own group counts no more.
        let image_user = image_user.split(':').next().filter(|user| !user.is_empty());
        Ok(match (self.user, self.group) {
            (Some(user), Some(group)) => format!("{user}:{group}"),
            (Some(user), None) => user.to_string(),
            (None, Some(group)) => format!("{}:{group}", image_user.unwrap_or("0")),
            (None, None) => String::new(),
        })
    }
}

/// Is the user of an image, for all one can see, another one than root?
///
/// # Errors
/// When it is root, or a name, behind which root may be; in Kubernetes' words, and what to do.
fn check_non_root(user: &str) -> Result<(), String> {
    let name = user.split(':').next().unwrap_or_default();
    match name.parse::<u32>() {
        Ok(number) if number > 0 => Ok(()),
        Err(_) if !name.is_empty() && name != "root" => Err(format!(
            "container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user \
             is non-root; set runAsUser"
        )),
        _ => Err("container has runAsNonRoot and image will run as root; set runAsUser".into()),
    }
}

fn security(
    pod: Option<&PodSecurityContext>,
    container: Option<&SecurityContext>,
    image_user: &str,
) -> Result<Security, String> {
    let user = RunAs::of(pod, container).resolve(image_user)?;
    let groups = pod.into_iter().flat_map(|p| {
        p.supplemental_groups.iter().flatten().copied().chain(p.fs_group).map(|g| g.to_string())
    });
    let capabilities = container.and_then(|c| c.capabilities.clone()).unwrap_or_default();
    let seccomp = container.and_then(|c| c.seccomp_profile.as_ref());
    let seccomp = seccomp.or(pod.and_then(|p| p.seccomp_profile.as_ref()));
    if seccomp.is_some_and(|profile| profile.type_ == "Localhost") {
        return Err("seccompProfile of type Localhost is not supported; use RuntimeDefault".into());
    }
    Ok(Security {
        unconfined: seccomp.is_some_and(|profile| profile.type_ == "Unconfined"),
        user,
        groups: groups.collect(),
        privileged: container.and_then(|c| c.privileged) == Some(true),
        read_only: container.and_then(|c| c.read_only_root_filesystem) == Some(true),
        no_new_privileges: container.and_then(|c| c.allow_privilege_escalation) == Some(false),
        cap_add: capabilities.add.unwrap_or_default(),
        cap_drop: capabilities.drop.unwrap_or_default(),
    })
}

#[cfg(test)]
#[path = "resolve_test.rs"]
mod tests;
