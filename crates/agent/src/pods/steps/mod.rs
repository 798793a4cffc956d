//! Sync step execution for a pod worker: creates the sandbox, pulls images, and starts, stops and
//! removes containers, including their lifecycle hooks.

mod devices;
mod image;
mod lost_secrets;
mod oom_group;
mod pushed_image;
mod restore_hook;
mod space;
mod stop;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod, PodStatus};
use quorate_network::bridge::NetworkState;
use quorate_network::dns;
use quorate_network::host::mtu;
use quorate_objects::compose_probe::{ANSWERED, DESCRIBE_IMAGE, SEED};
use quorate_objects::service_account::ROOT_CA;
use quorate_objects::volume_identity::annotation;
use quorate_runtime::{ContainerInfo, ContainerSpec, ImageInfo, PidNamespace, Role, RuntimeError};

use self::image::ensure_image;
pub use self::stop::{FailedProbes, MIN_GRACE, stop_all};
use super::context::{
    CONFIG_ERROR, CONTAINER_CREATING, Context, NETWORK_NOT_READY, NO_LEASE, POLICY_NOT_ENFORCED,
    StepError,
};
use super::env::NodeValues;
use super::events::Recorder;
use super::plan::{Step, ephemeral, newest, sandbox_ip};
use super::resolve::{self, CreateParams, VolumeInputs};
use super::volumes::{claims, csi, service_account};
use super::{metadata, probe, unenforced, volumes};

fn target(
    context: &Context,
    container: Container,
    record: &ContainerInfo,
    records: &[ContainerInfo],
) -> probe::Target {
    probe::Target {
        runtime: context.runtime.clone(),
        id: record.id.clone(),
        ip: sandbox_ip(records).unwrap_or(context.local_address),
        container: Arc::new(container),
        passed_before: false,
    }
}

/// Executes one step for a pod that should be running. `told` is its last reported status. `limits`
/// is the pod used to size its cgroup, which differs from `pod` during a resize.
///
/// # Errors
/// If the step fails or must wait for a dependency.
pub async fn execute(
    context: &Arc<Context>,
    pod: &Arc<Pod>,
    limits: &Pod,
    told: Option<&PodStatus>,
    records: &[ContainerInfo],
    step: &Step,
    failed_probes: &FailedProbes,
) -> Result<(), StepError> {
    match step {
        Step::Idle | Step::Gone => Ok(()),
        Step::Stop(ids) => {
            let grace = Duration::from_secs(u64::from(metadata::grace(pod)));
            Ok(stop_all(context, Some(pod), records, ids, grace, failed_probes).await?)
        }
        Step::Remove(ids) => {
            for id in ids {
                context.archive_log(pod, records, id).await;
                volumes::image::remove_container(&*context.runtime, Some(pod), id).await?;
            }
            Ok(())
        }
        Step::StartSandbox { attempt } => start_sandbox(context, pod, limits, told, *attempt).await,
        Step::Start { role, name, attempt, failures, sandbox } => {
            let (role, attempt, failures) = (*role, *attempt, *failures);
            let params = CreateParams { role, attempt, failures, sandbox, inherited: None };
            start_container(context, pod, limits, records, name, params).await
        }
    }
}

/// Chooses the IP for a new sandbox, preferring the pod's previous one.
fn address(context: &Context, told: Option<&PodStatus>) -> Option<Ipv4Addr> {
    let objects = context.objects.read();
    let range = objects.pod_cidr()?.parse().ok()?;
    let had = told.and_then(|status| status.pod_ip.as_ref()?.parse().ok());
    context.addresses.choose(range, had, objects.pods())
}

async fn start_sandbox(
    context: &Context,
    pod: &Pod,
    limits: &Pod,
    told: Option<&PodStatus>,
    attempt: u32,
) -> Result<(), StepError> {
    const REASON: &str = "CreatePodSandboxError";
    resolve::handler(pod).map_err(|e| StepError::failed(REASON, e))?;
    resolve::check_supported(pod, &context.host).map_err(|e| StepError::failed(REASON, e))?;
    let server = context.objects.read().pod_cidr().and_then(|range| dns::address(&range));
    let mut spec = resolve::sandbox(pod, attempt, context.local_address, server);
    if let NetworkState::NotReady(why) = context.network.borrow().clone()
        && !spec.host_network
    {
        return Err(StepError::Failed { reason: NETWORK_NOT_READY, message: why });
    }
    if !spec.host_network {
        spec.address = address(context, told);
    }
    spec.cgroup_parent =
        context.cgroups.ensure(limits).await.map_err(|e| StepError::failed(REASON, e))?;
    require_lease(context, pod).await?;
    space::make_room(context, pod).await;
    match context.runtime.start_sandbox(&spec).await {
        Err(RuntimeError::Failed(message) | RuntimeError::NotFound(message)) => {
            Err(StepError::failed(REASON, message))
        }
        other => Ok(other?),
    }
}

async fn require_lease(context: &Context, pod: &Pod) -> Result<(), StepError> {
    let admitted = Box::pin(context.fencing.admit(pod, &context.cgroups)).await;
    admitted.map_err(|error| StepError::failed(NO_LEASE, error))
}

/// Fetches the service account tokens that the pod's volumes need.
///
/// # Errors
/// If a token or the root CA ConfigMap is not available yet. The container then waits in
/// ContainerCreating.
async fn tokens(context: &Context, pod: &Pod) -> Result<service_account::TokenFiles, StepError> {
    let Some(folder) = &context.data_dir else { return Ok(service_account::TokenFiles::default()) };
    let waiting = |message| StepError::Failed { reason: CONTAINER_CREATING, message };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let lookup = context.lookup();
    if service_account::has_token_volume(pod) && lookup.config_map(namespace, ROOT_CA).is_none() {
        return Err(waiting(format!("configmap \"{ROOT_CA}\" not found")));
    }
    let tokens = service_account::token_files(&context.tokens, folder, pod).await;
    match tokens.values().find_map(|token| token.as_ref().err()) {
        Some(missing) => Err(waiting(missing.to_string())),
        None => Ok(tokens),
    }
}

/// Collects the values that are known only on the node.
pub fn node_values(context: &Context, status: Option<&PodStatus>) -> NodeValues {
    NodeValues {
        node_name: context.node_name.clone(),
        host_ip: context.node_address.to_string(),
        pod_ip: status.and_then(|s| s.pod_ip.clone()).unwrap_or_default(),
        resources: context.resources,
        host: context.host.clone(),
        disk: Arc::clone(&context.disk),
    }
}

/// Provides the container's image, unless the pod is a request of `compose up`, which ends here.
async fn image_or_answer(
    context: &Arc<Context>,
    pod: &Arc<Pod>,
    container: &Container,
    role: Role,
    previous: Option<&ContainerInfo>,
    events: &Recorder,
) -> Result<(Option<String>, ImageInfo), StepError> {
    if let Some(request) = annotation(&pod.metadata, SEED) {
        return Err(Box::pin(volumes::identity::seed::answer(context, pod, request)).await);
    }
    let (local_image, image) =
        Box::pin(ensure_image(context, pod, container, role, previous, events)).await?;
    if annotation(&pod.metadata, DESCRIBE_IMAGE) == Some("true") {
        return Err(StepError::failed(ANSWERED, &image.description));
    }
    Ok((local_image, image))
}

async fn start_container(
    context: &Arc<Context>,
    pod: &Arc<Pod>,
    limits: &Pod,
    records: &[ContainerInfo],
    name: &str,
    params: CreateParams<'_>,
) -> Result<(), StepError> {
    // A node without a data directory has no volumes, so it adds no service account volume.
    let pod =
        &if context.data_dir.is_some() { service_account::complete(pod) } else { Arc::clone(pod) };
    let Some(container) = find_container(pod, params.role, name) else { return Ok(()) };
    let events = Recorder::new(context, metadata::pod_ref(pod));
    let previous = newest(records, params.role, name);
    Box::pin(devices::check(context, pod, &container)).await?;
    let (local_image, image) =
        image_or_answer(context, pod, &container, params.role, previous, &events).await?;
    let needs_user = resolve::leaves_user_to_image(pod, &container);
    let image_user = if needs_user { image.user.clone() } else { String::new() };
    let pod_mtu = context.host_network.borrow().mtu;
    if let Some(pod_mtu) = pod_mtu {
        Box::pin(mtu::apply(records, &context.bridge, pod_mtu)).await;
    }
    let admitted = context.policy.admit(&context.objects, pod).await;
    admitted.map_err(|error| StepError::failed(POLICY_NOT_ENFORCED, error))?;
    let inherited = lost_secrets::inherited_variables(context, pod, &container, records).await?;
    let first = records.iter().all(|record| record.role == Role::Sandbox);
    // A debugger must find the pod as it is.
    let stoppable: &[ContainerInfo] = if params.role == Role::Ephemeral { &[] } else { records };
    let mut claimed = claims::mount_sources(context, pod, first, stoppable).await?;
    let extras = Box::pin(csi::provide(context, pod, &container, first, &mut claimed)).await?;
    let tokens = tokens(context, pod).await?;
    let mut values = node_values(context, None);
    let sandbox = records.iter().find(|r| r.id == params.sandbox && r.is_running());
    values.pod_ip = sandbox
        .and_then(|r| r.ip)
        .map_or_else(|| values.host_ip.clone(), |address| address.to_string());
    let dns_server = context.objects.read().pod_cidr().and_then(|range| dns::address(&range));
    let (begun, fenced, places) = (container.clone(), Arc::clone(pod), claimed.clone());
    let unlabelled = !context.host.selinux && resolve::needs_selinux(pod, &container);
    let target_container = ephemeral_target(pod, &container.name);
    let services = context.objects.read().services();
    let (shared, pod) = (context.clone(), dns::with_own_names(pod, &values.pod_ip, &services));
    let (role, attempt, failures) = (params.role, params.attempt, params.failures);
    let sandbox = params.sandbox.to_owned();
    let resolve = move || {
        let lookup = shared.lookup();
        let params = CreateParams { role, attempt, failures, sandbox: &sandbox, inherited };
        let folder = shared.data_dir.as_deref();
        let volumes = folder.map(|folder| VolumeInputs { folder, claimed, tokens, dns_server });
        resolve::container(volumes, &pod, &container, &params, &lookup, &values, &image_user)
    };
    // This writes the volumes, and so blocks on disk I/O. A hollow node has no disk.
    let resolved = match context.data_dir {
        Some(_) => quorate_host::spawn_blocking(resolve).await,
        None => Ok(resolve()),
    };
    let config_error = |message| StepError::Failed { reason: CONFIG_ERROR, message };
    let mut spec = resolved
        .map_err(|e| config_error(format!("failed to prepare the container: {e}")))?
        .map_err(|e| StepError::failed(CONFIG_ERROR, e))?;
    spec.local_image = local_image;
    extras.apply(&mut spec);
    if let Some(name) = target_container.filter(|_| role == Role::Ephemeral) {
        let running = newest(records, Role::App, &name).filter(|r| r.is_running());
        let missing = || config_error(format!("target container \"{name}\" is not running"));
        spec.pid = PidNamespace::Of(running.ok_or_else(missing)?.id.clone());
    }
    let mounted = volumes::image::mount(&*context.runtime, &mut spec, &image.volumes).await;
    mounted.map_err(claims::failed)?;
    spec.cgroup_parent =
        context.cgroups.ensure(limits).await.map_err(|e| StepError::failed(CONFIG_ERROR, e))?;
    if unlabelled {
        let message =
            "seLinuxOptions are ignored, because Docker on this node does not use SELinux";
        events.warning(Some((role, name)), "SELinuxOptionsIgnored", message.to_owned());
    }
    Box::pin(devices::provide(context, &fenced, &begun, &mut spec)).await?;
    Box::pin(restore_hook::admit(context, &fenced, &begun, &spec, &places)).await?;
    Box::pin(launch(context, &fenced, begun, &spec, (&image, previous), &events)).await
}

/// Creates and starts a container whose spec is resolved, and runs its postStart hook.
async fn launch(
    context: &Arc<Context>,
    pod: &Pod,
    container: Container,
    spec: &ContainerSpec,
    (image, previous): (&ImageInfo, Option<&ContainerInfo>),
    events: &Recorder,
) -> Result<(), StepError> {
    let part = Some((spec.role, spec.name.as_str()));
    if let Some(message) = unenforced::warning(&context.host, &spec.resources) {
        events.warning(part, "ResourceLimitsNotEnforced", message);
    }
    let is_restart = previous.is_some_and(|previous| previous.image == spec.image);
    let reserved = space::for_start(context, pod, spec, image, is_restart).await?;
    let move_guard = space::for_move(context, pod, spec).await?;
    require_lease(context, pod).await?;
    match context.runtime.start_container(spec).await {
        // The engine keeps a container that failed to start, with its error, and restart backoff
        // handles it. A failure to create leaves no container, so it must be returned as an error.
        Err(RuntimeError::Failed(message) | RuntimeError::NotFound(message)) => {
            let all = context.runtime.list(Some(&spec.pod.uid)).await?;
            let traced = all
                .iter()
                .any(|r| r.container == spec.name && r.attempt == spec.attempt && r.start_failed());
            if traced {
                events.normal(part, "Created", format!("Created container: {}", spec.name));
            }
            events.warning(part, "Failed", format!("Error: {message}"));
            if traced {
                context.metrics.pods.container_failed(spec.role, "RunContainerError");
                return Ok(());
            }
            return Err(StepError::Failed { reason: "CreateContainerError", message });
        }
        other => other?,
    }
    drop(reserved);
    if let Some(guard) = move_guard {
        tokio::spawn(guard);
    }
    oom_group::enable(context, spec).await;
    events.normal(part, "Created", format!("Created container: {}", spec.name));
    events.normal(part, "Started", format!("Started container {}", spec.name));
    post_start(context, container, spec, events).await
}

/// Runs the postStart hook of a container that has just started, if it has one.
async fn post_start(
    context: &Context,
    container: Container,
    spec: &ContainerSpec,
    events: &Recorder,
) -> Result<(), StepError> {
    let hook = container.lifecycle.as_ref().and_then(|l| l.post_start.clone());
    let Some(hook) = hook.filter(|_| context.runtime.runs_processes()) else { return Ok(()) };
    let all = context.runtime.list(Some(&spec.pod.uid)).await?;
    let record = all
        .iter()
        .find(|r| r.container == spec.name && r.attempt == spec.attempt && r.is_running());
    let Some(record) = record else { return Ok(()) };
    let target = target(context, container, record, &all);
    if let Err(message) = probe::hook(&target, &hook).await {
        let part = Some((spec.role, spec.name.as_str()));
        events.warning(part, "FailedPostStartHook", message.clone());
        // As in Kubernetes, a container whose postStart hook fails is killed.
        let grace = Duration::from_secs(u64::from(spec.grace));
        context.runtime.stop(&record.id, grace).await?;
        return Err(StepError::Failed { reason: "PostStartHookError", message });
    }
    Ok(())
}

/// The `targetContainerName` of an ephemeral container, whose PID namespace it joins.
fn ephemeral_target(pod: &Pod, name: &str) -> Option<String> {
    let mut all = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    all.find(|one| one.name == name)?.target_container_name.clone().filter(|n| !n.is_empty())
}

pub fn find_container(pod: &Pod, role: Role, name: &str) -> Option<Container> {
    let spec = pod.spec.as_ref()?;
    let list = match role {
        Role::Init => spec.init_containers.as_ref()?,
        Role::Ephemeral => return ephemeral(pod).into_iter().find(|c| c.name == name),
        _ => &spec.containers,
    };
    list.iter().find(|c| c.name == name).cloned()
}
