//! In-place resize. The resources in a pod's spec are *allocated* once they fit the node, and then
//! *applied* to its cgroup and containers. Until they are allocated, the worker runs the pod with
//! its previous resources.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod, PodStatus, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use parking_lot::Mutex;
use quorate_objects::pod::{Resources, is_terminal, requests};
use quorate_objects::quantity;
use quorate_resources::{Cgroup, CgroupError, qos};
use quorate_runtime::{ContainerInfo, HostInfo, RuntimeError};
use tokio::time::Instant;

use crate::pods::context::Context;
use crate::pods::plan::Kill;
use crate::pods::status::conditions;
use crate::pods::unenforced;

const PENDING: &str = "PodResizePending";
const IN_PROGRESS: &str = "PodResizeInProgress";
const DEFERRED: &str = "Deferred";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

type Requirements = Option<ResourceRequirements>;
type List = BTreeMap<String, Quantity>;

/// A failure to apply new resources to a running pod.
#[derive(Debug, thiserror::Error)]
enum ResizeError {
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    #[error("failed to resize container {container}: {source}")]
    Update { container: String, source: RuntimeError },
    #[error(
        "container {container} uses {used} bytes of memory, more than its new limit of {limit}; raise the \
         limit or wait until it uses less"
    )]
    BelowUsage { container: String, used: u64, limit: i64 },
}

/// The allocated requests of the node's pods that are being resized, by uid. Other pods hold what
/// their spec requests. The lock keeps two resizes from claiming the same capacity.
#[derive(Default)]
pub struct Allocations(Mutex<HashMap<String, Resources>>);

pub(super) struct Resize {
    node: Arc<Allocations>,
    allocated: Option<Arc<Pod>>,
    /// The pod with the resources that are in force, while they differ from the allocated ones.
    applied: Option<Arc<Pod>>,
    /// Reason and message of a resize that does not fit.
    pending: Option<(&'static str, String)>,
    /// The message and time of the last failure to apply the resize.
    error: Option<(String, Instant)>,
    requested: bool,
}

impl Resize {
    pub(super) fn new(node: Arc<Allocations>) -> Self {
        Self { node, allocated: None, applied: None, pending: None, error: None, requested: false }
    }

    /// Allocates the resources in the pod's spec if they fit the node. Returns the pod with its
    /// allocated resources.
    pub(super) fn allocate(
        &mut self,
        context: &Context,
        pod: &Arc<Pod>,
        present: &[ContainerInfo],
    ) -> Arc<Pod> {
        let before = self.allocated.take().unwrap_or_else(|| recover(&context.host, pod, present));
        let mut allocated = pod.clone();
        self.pending = None;
        if !same_resources(&before, pod) {
            self.requested = true;
            let mut node = self.node.0.lock();
            self.pending = check_fit(context, &node, pod, requests(&before)).err();
            if self.pending.is_some() {
                allocated = combine(pod, &before, |_, old| old.cloned());
            } else {
                self.applied.get_or_insert(before);
                self.error = None;
            }
            node.insert(pod.metadata.uid.clone().unwrap_or_default(), requests(&allocated));
        } else if self.requested {
            self.forget(pod.metadata.uid.as_deref().unwrap_or_default());
        }
        self.allocated = Some(allocated.clone());
        allocated
    }

    /// Applies the allocated resources. Containers that need a restart for it are added to `kills`.
    pub(super) async fn apply(
        &mut self,
        context: &Context,
        pod: &Arc<Pod>,
        records: &[ContainerInfo],
        kills: &mut BTreeMap<String, Kill>,
    ) {
        let Some(applied) = self.applied.clone() else { return };
        if self.error.as_ref().is_some_and(|(_, at)| at.elapsed() < RETRY_INTERVAL) {
            return;
        }
        let result = Box::pin(self.update(context, pod, &applied, records, kills)).await;
        self.error = result.err().map(|error| (error.to_string(), Instant::now()));
    }

    /// The pod's cgroup grows first and shrinks last, so it is never smaller than its containers.
    async fn update(
        &mut self,
        context: &Context,
        pod: &Arc<Pod>,
        applied: &Pod,
        records: &[ContainerInfo],
        kills: &mut BTreeMap<String, Kill>,
    ) -> Result<(), ResizeError> {
        let limits = self.cgroup_limits(pod);
        context.cgroups.ensure(&limits).await?;
        let pod_changed = lists(pod_level(applied)) != lists(pod_level(pod));
        let mut restarting = false;
        for (old, new) in containers(applied).zip(containers(pod)) {
            let running = records.iter().find(|r| r.container == new.name && r.is_running());
            let changed = lists(old.resources.as_ref()) != lists(new.resources.as_ref());
            let wanted = qos::container_resources(pod, new);
            if let Some(record) = running
                && (changed || pod_changed)
                && record.resources != wanted
            {
                if needs_restart(old, new) {
                    kills.insert(record.id.clone(), Kill::SpecChanged);
                    restarting = true;
                    continue;
                }
                check_usage(record, wanted.memory_limit)?;
                let updated = context.runtime.update(&record.id, &wanted).await;
                let container = new.name.clone();
                updated.map_err(|source| ResizeError::Update { container, source })?;
            }
            self.mark_applied(pod, &new.name);
        }
        if !restarting {
            // Drop the status: it still shows the old requests, which would count towards the
            // cgroup's size.
            let resized = Box::new(Pod { status: None, ..Pod::clone(pod) });
            context.cgroups.ensure(&resized).await?;
            self.applied = None;
        }
        Ok(())
    }

    /// Records that a container has the resources specified in `pod`, or will start with them.
    pub(super) fn mark_applied(&mut self, pod: &Pod, name: &str) {
        let Some(applied) = &mut self.applied else { return };
        let pairs = containers_mut(Arc::make_mut(applied)).zip(containers(pod));
        for (old, new) in pairs.filter(|(_, new)| new.name == name) {
            old.resources.clone_from(&new.resources);
        }
    }

    /// The pod used to size its cgroup. During a resize, it has the larger of the old and new
    /// limits.
    pub(super) fn cgroup_limits(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        self.applied.as_ref().map_or_else(|| pod.clone(), |old| combine(pod, old, larger))
    }

    /// The retry delay, if the resize is deferred or has failed.
    pub(super) fn retry_in(&self) -> Option<Duration> {
        let deferred = matches!(self.pending, Some((DEFERRED, _)));
        (deferred || self.error.is_some()).then_some(RETRY_INTERVAL)
    }

    /// Drops the pod's allocation entry. If the pod still exists, the requests in its spec count
    /// again.
    pub(super) fn forget(&self, uid: &str) {
        self.node.0.lock().remove(uid);
    }

    /// Adds the resize conditions and the resources to a status. Resources are omitted for
    /// BestEffort pods and, unless `always` is set, for pods that were never resized.
    pub(super) fn report(&self, pod: &Pod, status: &mut PodStatus, always: bool, now: Timestamp) {
        let active = !matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
        let error = self.error.as_ref().map(|(message, _)| ("Error", message.clone()));
        let list = status.conditions.get_or_insert_default();
        for (kind, holds, cause) in [
            (PENDING, self.pending.is_some(), self.pending.clone()),
            (IN_PROGRESS, self.applied.is_some(), error),
        ] {
            if holds && active {
                conditions::put(list, kind, "True", cause, now);
            } else {
                list.retain(|condition| condition.type_ != kind);
            }
        }
        let best_effort = status.qos_class.as_deref() == Some("BestEffort");
        if !(always || self.requested) || (best_effort && pod_level(pod).is_none()) {
            return;
        }
        let applied = self.applied.as_deref().unwrap_or(pod);
        let both = [&mut status.init_container_statuses, &mut status.container_statuses];
        let statuses = both.into_iter().flatten().flatten();
        for (shown, (allocated, applied)) in statuses.zip(containers(pod).zip(containers(applied)))
        {
            shown.allocated_resources = lists(allocated.resources.as_ref()).0.cloned();
            shown.resources = Some(applied.resources.clone().unwrap_or_default());
        }
        status.allocated_resources = lists(pod_level(pod)).0.cloned();
        status.resources = pod_level(applied).cloned();
    }
}

/// The pod's init and app containers.
pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers))
}

fn containers_mut(pod: &mut Pod) -> impl Iterator<Item = &mut Container> {
    let specs = pod.spec.iter_mut();
    specs.flat_map(|spec| spec.init_containers.iter_mut().flatten().chain(&mut spec.containers))
}

fn pod_level(pod: &Pod) -> Option<&ResourceRequirements> {
    pod.spec.as_ref()?.resources.as_ref()
}

/// Returns the requests and the limits, treating an empty list as unset.
fn lists(resources: Option<&ResourceRequirements>) -> (Option<&List>, Option<&List>) {
    let requests = resources.and_then(|r| r.requests.as_ref()).filter(|list| !list.is_empty());
    (requests, resources.and_then(|r| r.limits.as_ref()).filter(|list| !list.is_empty()))
}

fn same_resources(a: &Pod, b: &Pod) -> bool {
    let mut pairs = containers(a).zip(containers(b));
    lists(pod_level(a)) == lists(pod_level(b))
        && pairs.all(|(a, b)| lists(a.resources.as_ref()) == lists(b.resources.as_ref()))
}

/// A copy of `pod` in which each container's and the pod's resources are `choose(own, other's)`.
fn combine(
    pod: &Pod,
    other: &Pod,
    choose: fn(Option<&ResourceRequirements>, Option<&ResourceRequirements>) -> Requirements,
) -> Arc<Pod> {
    let mut result = pod.clone();
    for (own, other) in containers_mut(&mut result).zip(containers(other)) {
        own.resources = choose(own.resources.as_ref(), other.resources.as_ref());
    }
    if let Some(spec) = &mut result.spec {
        spec.resources = choose(spec.resources.as_ref(), pod_level(other));
    }
    Arc::new(result)
}

/// `new`, with each request and limit raised to the old value if that is higher. An unset limit
/// counts as highest.
fn larger(new: Option<&ResourceRequirements>, old: Option<&ResourceRequirements>) -> Requirements {
    let mut result = new?.clone();
    let (requests, limits) = lists(old);
    if let Some(own) = &mut result.limits {
        own.retain(|name, _| limits.is_some_and(|old| old.contains_key(name)));
    }
    for (own, old) in [(&mut result.requests, requests), (&mut result.limits, limits)] {
        for (name, value) in own.iter_mut().flatten() {
            let amount = if name == "cpu" { quantity::cpu_millis } else { quantity::bytes };
            let before = old.and_then(|old| old.get(name));
            if let Some(before) = before.filter(|before| amount(before) > amount(value)) {
                value.clone_from(before);
            }
        }
    }
    Some(result)
}

/// The pod with the resources that were in force when this worker started.
fn recover(host: &HostInfo, pod: &Arc<Pod>, present: &[ContainerInfo]) -> Arc<Pod> {
    let Some(status) = pod.status.as_ref().filter(|_| !present.is_empty()) else {
        return pod.clone();
    };
    let mut result = Pod::clone(pod);
    for container in containers_mut(&mut result) {
        let both = [&status.init_container_statuses, &status.container_statuses];
        let shown = both.into_iter().flatten().flatten().find(|s| s.name == container.name);
        let running = present.iter().find(|r| r.container == container.name && r.is_running());
        if let Some(resources) = shown.and_then(|shown| shown.resources.clone()) {
            container.resources =
                Some(unenforced::restore(host, resources, container.resources.as_ref()));
        } else if let Some(record) = running {
            recover_limits(pod, container, record);
        }
    }
    if let (Some(spec), Some(shown)) = (result.spec.as_mut(), status.resources.clone()) {
        spec.resources = Some(unenforced::restore(host, shown, spec.resources.as_ref()));
    }
    Arc::new(result)
}

/// Recovers the limits in force from the container itself, because older agents reported no
/// resources and ignored resizes. CPU shares are not used, because those agents computed them
/// differently.
fn recover_limits(pod: &Pod, container: &mut Container, record: &ContainerInfo) {
    let (wanted, actual) = (qos::container_resources(pod, container), record.resources);
    let Some(limits) = container.resources.as_mut().and_then(|r| r.limits.as_mut()) else { return };
    if let (Some(limit), Some(wanted), Some(bytes)) =
        (limits.get_mut("memory"), wanted.memory_limit, actual.memory_limit)
        && wanted != bytes
        && quantity::bytes(limit) > 0
    {
        *limit = quantity::from_bytes(bytes);
    }
    if let (Some(limit), Some(wanted), Some(quota)) =
        (limits.get_mut("cpu"), wanted.cpu.quota, actual.cpu.quota)
        && wanted != quota
        && quantity::cpu_millis(limit) > 0
    {
        *limit = quantity::from_millis(quota / 100);
    }
}

/// Checks that the increased requests fit on the node alongside those of its other pods.
fn check_fit(
    context: &Context,
    resized: &HashMap<String, Resources>,
    pod: &Pod,
    held: Resources,
) -> Result<(), (&'static str, String)> {
    let mut used = Resources::default();
    for other in context.objects.read().pods() {
        if other.metadata.uid != pod.metadata.uid && !is_terminal(other) {
            let allocated = other.metadata.uid.as_ref().and_then(|uid| resized.get(uid));
            used = used.plus(allocated.copied().unwrap_or_else(|| requests(other)));
        }
    }
    let (wanted, node) = (requests(pod), context.resources.allocatable);
    let mut result = Ok(());
    let cpu = [wanted, held, used].map(|one| one.cpu_millis);
    let memory = [wanted, held, used].map(|one| one.memory_bytes);
    for (name, [wanted, held, used], allocatable) in
        [("cpu (millicores)", cpu, node.cpu_millis), ("memory (bytes)", memory, node.memory_bytes)]
    {
        if wanted <= held || wanted.saturating_add(used) <= allocatable {
            continue;
        }
        let message = format!(
            "not enough {name} on the node: the pod requests {wanted}, other pods {used}, and \
             {allocatable} are allocatable"
        );
        if wanted > allocatable {
            return Err(("Infeasible", message));
        }
        result = Err((DEFERRED, message));
    }
    result
}

/// Whether the resize changes a resource whose `resizePolicy` is `RestartContainer`.
fn needs_restart(old: &Container, new: &Container) -> bool {
    let amounts = |container: &Container, name: &str| {
        let (requests, limits) = lists(container.resources.as_ref());
        [requests, limits].map(|list| list.and_then(|list| list.get(name)).cloned())
    };
    new.resize_policy.iter().flatten().any(|policy| {
        policy.restart_policy == "RestartContainer"
            && amounts(old, &policy.resource_name) != amounts(new, &policy.resource_name)
    })
}

/// Refuses to lower a memory limit below what the container uses, which could kill it.
fn check_usage(record: &ContainerInfo, limit: Option<i64>) -> Result<(), ResizeError> {
    let lowered =
        limit.filter(|limit| record.resources.memory_limit.is_none_or(|old| *limit < old));
    let (Some(limit), Some(pid)) = (lowered, record.pid) else { return Ok(()) };
    let Ok(usage) = Cgroup::of_process(pid).and_then(|cgroup| cgroup.usage()) else {
        return Ok(());
    };
    let used = usage.working_set_bytes;
    if used < limit.unsigned_abs() {
        return Ok(());
    }
    Err(ResizeError::BelowUsage { container: record.container.clone(), used, limit })
}
