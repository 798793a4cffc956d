//! Runtime spec builder: converts a Pod into sandbox and container specs, with all references
//! resolved and all defaults applied.

mod error;
mod isolation;
mod security;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_assignments::SharedLookup;
use quorate_network::dns;
use quorate_network::host_ports;
use quorate_objects::pod::{holds_output, is_sidecar};
use quorate_objects::{pod_extensions, runtime_handler};
use quorate_resources::qos;
use quorate_runtime::{
    Bind, ContainerSpec, Dns, HostInfo, MountSource, PidNamespace, PullPolicy, Role, SandboxSpec,
    Security,
};

use self::error::ResolveError;
pub use self::isolation::needs_selinux;
pub use self::security::leaves_user_to_image;
use super::budget::Budget;
use super::env::{NodeValues, Variables, expand, inherit, variables};
use super::metadata::{grace, pod_ref};
use super::volumes::{self, mounts, service_account};
use super::{etc_files, termination};

/// The OCI runtime that the pod's RuntimeClass selects.
///
/// # Errors
/// If the RuntimeClass's handler is unknown. No sandbox may be created in that case.
pub fn handler(pod: &Pod) -> Result<Option<String>, ResolveError> {
    let Some(spec) = &pod.spec else { return Ok(None) };
    Ok(runtime_handler::of_pod(spec).map_err(ResolveError::RuntimeClass)?.map(str::to_owned))
}

/// Checks that this node can create a sandbox for the pod with all the isolation that it requests.
///
/// # Errors
/// If a setting is unsupported. The message names the field and the remedy.
pub fn check_supported(pod: &Pod, host: &HostInfo) -> Result<(), ResolveError> {
    let Some(spec) = &pod.spec else { return Ok(()) };
    super::budget::check_counts(spec)?;
    isolation::check_pod(spec).map_err(ResolveError::UnsupportedPod)?;
    // Masters of earlier releases store these unchecked.
    for (key, value) in pod.metadata.annotations.iter().flatten() {
        pod_extensions::check(key, value, spec)
            .map_err(|why| ResolveError::Annotation { key: key.to_owned(), why })?;
    }
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        isolation::check_container(pod, container, host)?;
    }
    Ok(etc_files::check_hostname(pod)?)
}

/// Builds the pod's sandbox spec. `server` is the node's cluster DNS server.
#[must_use]
pub fn sandbox(pod: &Pod, attempt: u32, host_ip: IpAddr, server: Option<Ipv4Addr>) -> SandboxSpec {
    let spec = pod.spec.clone().unwrap_or_default();
    let host_network = spec.host_network == Some(true);
    let ports = if host_network { Vec::new() } else { host_ports::published(&spec, host_ip) };
    let sysctls = spec.security_context.and_then(|s| s.sysctls).unwrap_or_default();
    SandboxSpec {
        pod: pod_ref(pod),
        attempt,
        handler: handler(pod).unwrap_or_default(),
        hostname: etc_files::hostname(pod),
        host_network,
        host_ipc: spec.host_ipc == Some(true),
        cgroup_parent: None,
        address: None,
        ports,
        dns: dns::sandbox_resolver(pod, etc_files::resolver(pod, server, &Dns::default())),
        grace: grace(pod),
        sysctls: sysctls.into_iter().map(|s| (s.name, s.value)).collect(),
        annotations: pod.metadata.annotations.clone().unwrap_or_default(),
    }
}

/// The container's `imagePullPolicy`, or Kubernetes' default for its image tag.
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
pub struct CreateParams<'a> {
    pub role: Role,
    /// See `ContainerInfo::attempt`.
    pub attempt: u32,
    /// See `ContainerInfo::failures`.
    pub failures: u32,
    /// ID of the sandbox to join.
    pub sandbox: &'a str,
    /// The variables of an earlier instance, in place of Secrets that were lost in a reboot.
    pub inherited: Option<Variables>,
}

pub struct VolumeInputs<'a> {
    /// The agent's data directory.
    pub folder: &'a Path,
    /// Mount sources of the PVC and `nfs` volumes, by volume name.
    pub claimed: BTreeMap<String, MountSource>,
    /// Tokens of the pod's service account.
    pub tokens: service_account::TokenFiles,
    /// The node's cluster DNS server, for `/etc/resolv.conf`.
    pub dns_server: Option<Ipv4Addr>,
}

/// Builds a container's spec, and creates or refreshes the pod's volumes. `volumes` is `None` on a
/// node without a data directory. `image_user` is the image's `USER`, if the security context needs
/// it.
///
/// # Errors
/// If a reference or setting is missing or invalid. The message is reported as
/// CreateContainerConfigError.
pub fn container(
    volumes: Option<VolumeInputs<'_>>,
    pod: &Pod,
    container: &Container,
    params: &CreateParams<'_>,
    lookup: &SharedLookup,
    node: &NodeValues,
    image_user: &str,
) -> Result<ContainerSpec, ResolveError> {
    let pod_spec = pod.spec.as_ref().ok_or(ResolveError::NoSpec)?;
    let env = match &params.inherited {
        Some(old) => inherit(old, pod, container, lookup, node)?,
        None => variables(pod, container, lookup, node)?,
    };
    let binds = match volumes {
        Some(VolumeInputs { folder, claimed, tokens, dns_server }) => {
            let mut places = volumes::prepare(folder, pod, lookup, node, &tokens)?;
            places.extend(claimed);
            let mut binds = mounts::binds(folder, pod, container, &places, &env)?;
            binds.extend(volumes::host_tools::binds(pod, container)?);
            binds.push(termination_log(folder, pod, container, params.attempt)?);
            let sandbox = etc_files::Sandbox { id: params.sandbox, ip: &node.pod_ip, dns_server };
            let files = etc_files::binds(folder, pod, container, sandbox);
            binds.extend(files.map_err(|source| ResolveError::EtcFiles { source })?);
            binds
        }
        None => Vec::new(),
    };
    let budget = Budget::environment();
    let words = |list: &Option<Vec<String>>| -> Result<Vec<String>, _> {
        list.iter().flatten().map(|word| expand(word, &env, &budget)).collect()
    };
    Ok(ContainerSpec {
        pod: pod_ref(pod),
        role: params.role,
        sidecar: params.role == Role::Init && is_sidecar(container),
        name: container.name.clone(),
        attempt: params.attempt,
        failures: params.failures,
        sandbox: params.sandbox.to_owned(),
        host_network: pod_spec.host_network == Some(true),
        // An unknown handler prevents new sandboxes, so in that case an older agent created this
        // sandbox, with the default runtime.
        handler: handler(pod).unwrap_or_default(),
        pid: match (pod_spec.host_pid, pod_spec.share_process_namespace) {
            (Some(true), _) => PidNamespace::Host,
            (_, Some(true)) => PidNamespace::Of(params.sandbox.to_owned()),
            _ => PidNamespace::Own,
        },
        grace: grace(pod),
        image: container.image.clone().unwrap_or_default(),
        local_image: None,
        command: words(&container.command)?,
        args: words(&container.args)?,
        working_dir: container.working_dir.clone().unwrap_or_default(),
        env: env.iter().map(|(key, value)| format!("{key}={value}")).collect(),
        binds,
        resources: qos::container_resources(pod, container),
        cgroup_parent: None,
        oom_score_adj: qos::oom_score_adj(pod, container, node.resources.capacity.memory_bytes),
        host_ipc: pod_spec.host_ipc == Some(true),
        stop_signal: container.lifecycle.as_ref().and_then(|hooks| hooks.stop_signal.clone()),
        security: container_security(pod, container, params.role, &node.host, image_user)?,
        tty: container.tty == Some(true),
        stdin: container.stdin == Some(true),
        stdin_once: container.stdin_once == Some(true),
        hold_output: holds_output(pod),
    })
}

/// The mount of a container's termination message file.
fn termination_log(
    folder: &Path,
    pod: &Pod,
    container: &Container,
    attempt: u32,
) -> Result<Bind, ResolveError> {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let file = termination::prepare(folder, uid, &container.name, attempt);
    let file = file.map_err(|source| ResolveError::TerminationLog { source })?;
    let path = container.termination_message_path.clone().filter(|path| !path.is_empty());
    Ok(Bind::of_path(file, path.unwrap_or_else(|| termination::PATH.to_owned()), false))
}

fn container_security(
    pod: &Pod,
    container: &Container,
    role: Role,
    host: &HostInfo,
    image_user: &str,
) -> Result<Security, ResolveError> {
    // Init and app containers were checked before the sandbox started. In a sandbox created by an
    // older agent, they restart unchecked, as they ran before.
    if role == Role::Ephemeral {
        isolation::check_container(pod, container, host)?;
    }
    let of_pod = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let annotated = security::annotated_user(pod, container);
    let own = container.security_context.as_ref();
    let mut security = security::security(of_pod, own, annotated.unwrap_or(image_user))?;
    if security.user.is_empty() {
        annotated.unwrap_or_default().clone_into(&mut security.user);
    }
    security.devices =
        pod_extensions::devices(pod, &container.name).map_err(ResolveError::Devices)?;
    if host.apparmor {
        security.apparmor = isolation::apparmor_profile(pod, container);
    }
    if host.selinux {
        security.selinux = isolation::selinux_label(pod, container);
    }
    Ok(security)
}

#[cfg(test)]
#[path = "resolve_test.rs"]
mod tests;
