//! A pod's resources: totals over its containers, pod-level resources and their defaults, and the
//! QoS class.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, PodStatus, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;

use super::{Resources, is_sidecar};
use crate::values::quantity::{self, Quantity, parsed};

type ResourceList = BTreeMap<String, ApiQuantity>;

const HUGE_PAGES: &str = "hugepages-";

/// Selects the requests or the limits of a container or pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// `resources.requests`
    Requests,
    /// `resources.limits`
    Limits,
}

impl Bound {
    /// The selected list.
    #[must_use]
    pub fn list(self, resources: Option<&ResourceRequirements>) -> Option<&ResourceList> {
        match self {
            Self::Requests => resources?.requests.as_ref(),
            Self::Limits => resources?.limits.as_ref(),
        }
    }

    /// One entry of the selected list.
    #[must_use]
    pub fn get(self, resources: Option<&ResourceRequirements>, name: &str) -> Option<Quantity> {
        self.list(resources)?.get(name).map(parsed)
    }
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// The most of a resource that a pod uses at one time, given what each container `needs`: the sum
/// over its containers and sidecars, or the peak during initialization if that is higher.
#[must_use]
pub fn peak<T: Copy + Default + Ord>(
    spec: &PodSpec,
    needs: impl Fn(&Container) -> T,
    plus: fn(T, T) -> T,
) -> T {
    let (mut running, mut peak) = (T::default(), T::default());
    for container in spec.init_containers.iter().flatten() {
        let beside = plus(running, needs(container));
        peak = peak.max(beside);
        // A sidecar stays beside everything that starts after it.
        if is_sidecar(container) {
            running = beside;
        }
    }
    for container in &spec.containers {
        running = plus(running, needs(container));
    }
    peak.max(running)
}

/// Whether `spec.resources` can name the resource.
fn is_pod_level(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with(HUGE_PAGES)
}

fn pod_level(spec: &PodSpec, bound: Bound, name: &str) -> Option<Quantity> {
    bound.get(spec.resources.as_ref(), name).filter(|_| is_pod_level(name))
}

/// Whether `spec.resources` has any request or limit.
#[must_use]
pub fn has_pod_level_resources(spec: &PodSpec) -> bool {
    let lists = [Bound::Requests, Bound::Limits].map(|bound| bound.list(spec.resources.as_ref()));
    lists.into_iter().flatten().flat_map(BTreeMap::keys).any(|name| is_pod_level(name))
}

/// The status of a pod that may have been resized, which raises its generation.
fn resized_status(pod: &Pod) -> Option<&PodStatus> {
    pod.status.as_ref().filter(|_| pod.metadata.generation > Some(1))
}

/// What a container holds of a resource. One that shrinks holds the old amount until its node
/// reports the new one.
fn held(container: &Container, status: Option<&PodStatus>, bound: Bound, name: &str) -> Quantity {
    let own = container.resources.as_ref();
    // A limit without a request is a request too.
    let wanted = bound.get(own, name).or_else(|| Bound::Limits.get(own, name));
    let reported = status.and_then(|status| {
        let lists = [&status.container_statuses, &status.init_container_statuses];
        let found = lists.into_iter().flatten().flatten().find(|one| one.name == container.name)?;
        bound.get(found.resources.as_ref(), name)
    });
    wanted.max(reported).unwrap_or_default()
}

fn container_total(
    spec: &PodSpec,
    status: Option<&PodStatus>,
    bound: Bound,
    name: &str,
) -> Quantity {
    peak(spec, |container| held(container, status, bound, name), Quantity::plus)
}

/// The pod-level amount, or else the total of the containers.
fn total(spec: &PodSpec, status: Option<&PodStatus>, bound: Bound, name: &str) -> Quantity {
    pod_level(spec, bound, name).unwrap_or_else(|| container_total(spec, status, bound, name))
}

/// The resources that any container names.
fn container_names(spec: &PodSpec, bound: Bound) -> BTreeSet<&String> {
    let lists = containers(spec).filter_map(|container| bound.list(container.resources.as_ref()));
    lists.flat_map(BTreeMap::keys).collect()
}

fn all_totals(
    spec: &PodSpec,
    status: Option<&PodStatus>,
    bound: Bound,
) -> BTreeMap<String, Quantity> {
    let mut names = container_names(spec, bound);
    let own = bound.list(spec.resources.as_ref()).into_iter().flat_map(BTreeMap::keys);
    names.extend(own.filter(|name| is_pod_level(name)));
    names.into_iter().map(|name| (name.clone(), total(spec, status, bound, name))).collect()
}

/// The pod's requests or limits of every resource that it names, without its overhead. Pod-level
/// amounts replace the totals of the containers.
#[must_use]
pub fn totals(spec: &PodSpec, bound: Bound) -> BTreeMap<String, Quantity> {
    all_totals(spec, None, bound)
}

/// [`totals`], including what containers still hold during a resize.
#[must_use]
pub fn held_totals(pod: &Pod, bound: Bound) -> BTreeMap<String, Quantity> {
    pod.spec.as_ref().map(|spec| all_totals(spec, resized_status(pod), bound)).unwrap_or_default()
}

/// The pod's effective request of one resource, with its overhead.
fn request(pod: &Pod, name: &str) -> Quantity {
    let Some(spec) = &pod.spec else { return Quantity::default() };
    let overhead = spec.overhead.as_ref().and_then(|all| all.get(name)).map(parsed);
    total(spec, resized_status(pod), Bound::Requests, name).plus(overhead.unwrap_or_default())
}

/// What the pod needs of its node, except for [`extended_requests`].
#[must_use]
pub fn requests(pod: &Pod) -> Resources {
    Resources {
        cpu_millis: request(pod, "cpu").millis(),
        memory_bytes: request(pod, "memory").units(),
        ephemeral_bytes: request(pod, "ephemeral-storage").units(),
        pods: 1,
    }
}

/// Whether nodes advertise the resource under a name of its own, such as `example.com/gpu` or
/// `hugepages-2Mi`.
#[must_use]
pub fn is_extended(resource: &str) -> bool {
    !matches!(resource, "cpu" | "memory" | "ephemeral-storage" | "pods" | "storage")
}

/// The pod's request of each extended resource.
#[must_use]
pub fn extended_requests(pod: &Pod) -> BTreeMap<String, i64> {
    let Some(spec) = pod.spec.as_ref() else { return BTreeMap::new() };
    let lists = containers(spec)
        .filter_map(|container| container.resources.as_ref())
        .chain(spec.resources.as_ref())
        .flat_map(|resources| [resources.requests.as_ref(), resources.limits.as_ref()])
        .chain([spec.overhead.as_ref()]);
    let names: BTreeSet<&String> =
        lists.flatten().flat_map(BTreeMap::keys).filter(|name| is_extended(name)).collect();
    let amounts = names.into_iter().map(|name| (name.clone(), request(pod, name).units()));
    amounts.filter(|(_, amount)| *amount > 0).collect()
}

/// The QoS class: Guaranteed if every container has CPU and memory limits that equal its requests,
/// and BestEffort if none has any of these. Pod-level resources, if set, decide alone.
#[must_use]
pub fn qos_class(spec: &PodSpec) -> &'static str {
    let (mut any, mut guaranteed) = (false, true);
    let mut count = |resources: Option<&ResourceRequirements>| {
        for name in ["cpu", "memory"] {
            // Zero counts as unset.
            let limit = Bound::Limits.get(resources, name).unwrap_or_default();
            let request = Bound::Requests.get(resources, name).unwrap_or(limit);
            any |= limit.max(request) > Quantity::default();
            guaranteed &= limit > Quantity::default() && request == limit;
        }
    };
    if has_pod_level_resources(spec) {
        count(spec.resources.as_ref());
    } else {
        for container in containers(spec) {
            count(container.resources.as_ref());
        }
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

/// The containers' totals of the resources that `wanted` selects, each in the notation of the
/// first container that names it.
fn written_totals(spec: &PodSpec, bound: Bound, wanted: impl Fn(&str) -> bool) -> ResourceList {
    let mut list = ResourceList::new();
    for name in container_names(spec, bound).into_iter().filter(|name| wanted(name)) {
        let amount = container_total(spec, None, bound, name);
        let first = containers(spec).find_map(|one| bound.list(one.resources.as_ref())?.get(name));
        let mut written = if first.is_some_and(|first| first.0.ends_with('i')) {
            quantity::from_bytes(amount.units())
        } else {
            ApiQuantity(amount.to_string())
        };
        quantity::canonicalize(&mut written);
        list.insert(name.clone(), written);
    }
    list
}

/// Completes partly given pod-level resources, after the containers' defaults. Huge page limits
/// default to the containers' total. If there is any limit, a request defaults to the containers'
/// total, or else to the limit.
pub(crate) fn default_pod_level_resources(spec: &mut PodSpec) {
    if !has_pod_level_resources(spec) {
        return;
    }
    let huge_pages = written_totals(spec, Bound::Limits, |name| {
        name.starts_with(HUGE_PAGES) && pod_level(spec, Bound::Requests, name).is_none()
    });
    let requested = written_totals(spec, Bound::Requests, |name| matches!(name, "cpu" | "memory"));
    let Some(resources) = &mut spec.resources else { return };
    for (name, amount) in huge_pages {
        resources.limits.get_or_insert_default().entry(name).or_insert(amount);
    }
    let Some(limits) = resources.limits.clone().filter(|limits| !limits.is_empty()) else { return };
    let limits = limits.into_iter().filter(|(name, _)| is_pod_level(name));
    for (name, amount) in requested.into_iter().chain(limits) {
        resources.requests.get_or_insert_default().entry(name).or_insert(amount);
    }
}

#[cfg(test)]
#[path = "resources_test.rs"]
mod tests;
