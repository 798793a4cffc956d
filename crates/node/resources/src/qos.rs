//! Translates requests, limits and the QoS class into CPU weights, quotas, memory limits and OOM
//! scores, with the kubelet's formulas.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use quorate_objects::pod::{is_sidecar, peak, qos_class, requests};
use quorate_objects::quantity;
use quorate_runtime::{Cpu, Resources};

/// The range of CPU shares that the kernel accepts.
pub(super) const MIN_SHARES: i64 = 2;
pub(super) const MAX_SHARES: i64 = 262_144;
/// The range of CPU quotas that the kernel accepts, in microseconds per period.
const MIN_QUOTA: i64 = 1000;
const MAX_QUOTA: i64 = (1 << 44) - 1;

const GUARANTEED_OOM_SCORE: i64 = -997;
const BEST_EFFORT_OOM_SCORE: i64 = 1000;
/// Above the highest total score that a Guaranteed container can reach.
const MIN_BURSTABLE_OOM_SCORE: i64 = 1000 + GUARANTEED_OOM_SCORE;

/// A resource that cgroups limit.
#[derive(Clone, Copy)]
struct Resource {
    name: &'static str,
    convert: fn(&Quantity) -> i64,
}

const CPU: Resource = Resource { name: "cpu", convert: quantity::cpu_millis };
const MEMORY: Resource = Resource { name: "memory", convert: quantity::bytes };

impl Resource {
    fn request(self, of: Option<&ResourceRequirements>) -> Option<i64> {
        of?.requests.as_ref()?.get(self.name).map(self.convert)
    }

    /// A limit of zero means no limit.
    fn limit(self, of: Option<&ResourceRequirements>) -> Option<i64> {
        of?.limits.as_ref()?.get(self.name).map(self.convert).filter(|limit| *limit > 0)
    }

    /// The container's own limit, or else the pod-level one.
    fn container_limit(self, spec: Option<&PodSpec>, container: &Container) -> Option<i64> {
        self.limit(container.resources.as_ref()).or_else(|| self.limit(spec?.resources.as_ref()))
    }

    /// The peak sum of the limits of containers that run concurrently; `None` if any container has
    /// no limit.
    fn sum_of_limits(self, spec: &PodSpec) -> Option<i64> {
        let limit = |c: &Container| self.container_limit(Some(spec), c).unwrap_or(i64::MAX);
        Some(peak(spec, limit, i64::saturating_add)).filter(|sum| (1..i64::MAX).contains(sum))
    }

    /// The limit of the pod's cgroup, including the pod's overhead.
    fn pod_limit(self, spec: &PodSpec) -> Option<i64> {
        let limit = self.limit(spec.resources.as_ref()).or_else(|| self.sum_of_limits(spec))?;
        let overhead = spec.overhead.as_ref().and_then(|all| all.get(self.name));
        Some(limit.saturating_add(overhead.map_or(0, self.convert)))
    }
}

/// The CPU shares for a request: 1024 per core.
pub(super) fn shares(millis: i64) -> i64 {
    (millis.saturating_mul(1024) / 1000).clamp(MIN_SHARES, MAX_SHARES)
}

fn quota(millis: i64) -> i64 {
    millis.saturating_mul(100).clamp(MIN_QUOTA, MAX_QUOTA)
}

fn resources(cpu_request: i64, cpu_limit: Option<i64>, memory_limit: Option<i64>) -> Resources {
    let cpu = Cpu { shares: Some(shares(cpu_request)), quota: cpu_limit.map(quota) };
    Resources { cpu, memory_limit }
}

/// The CPU weight and limits of a container. A container without its own limit inherits the
/// pod-level limit.
#[must_use]
pub fn container_resources(pod: &Pod, container: &Container) -> Resources {
    let spec = pod.spec.as_ref();
    let cpu_limit = CPU.container_limit(spec, container);
    let cpu_request = CPU.request(container.resources.as_ref()).or(cpu_limit).unwrap_or(0);
    resources(cpu_request, cpu_limit, MEMORY.container_limit(spec, container))
}

/// The weight and limits of a pod's cgroup.
pub(super) fn pod_resources(pod: &Pod) -> Resources {
    let limit = |resource: Resource| resource.pod_limit(pod.spec.as_ref()?);
    resources(requests(pod).cpu_millis, limit(CPU), limit(MEMORY))
}

/// The name of a resource whose pod-level limit needs a pod cgroup, because the containers' limits
/// add up to more.
pub(super) fn limit_that_needs_pod_cgroup(pod: &Pod) -> Option<&'static str> {
    let spec = pod.spec.as_ref()?;
    let exceeded = |resource: &Resource| {
        let limit = resource.limit(spec.resources.as_ref());
        limit.is_some_and(|limit| resource.sum_of_limits(spec).is_none_or(|sum| sum > limit))
    };
    [MEMORY, CPU].into_iter().find(exceeded).map(|resource| resource.name)
}

/// The container's `oom_score_adj`: the less of the node's memory it requests, the sooner the
/// kernel kills it.
#[must_use]
pub fn oom_score_adj(pod: &Pod, container: &Container, memory_capacity: i64) -> i64 {
    let Some(spec) = pod.spec.as_ref() else { return BEST_EFFORT_OOM_SCORE };
    if spec.priority_class_name.as_deref() == Some("system-node-critical") {
        return GUARANTEED_OOM_SCORE;
    }
    match qos_class(spec) {
        "Guaranteed" => GUARANTEED_OOM_SCORE,
        "BestEffort" => BEST_EFFORT_OOM_SCORE,
        _ => {
            let request = protected_memory(spec, container).saturating_mul(1000);
            (1000 - request / memory_capacity.max(1))
                .clamp(MIN_BURSTABLE_OOM_SCORE, BEST_EFFORT_OOM_SCORE - 1)
        }
    }
}

/// The memory request from which a Burstable container's OOM score is computed.
fn protected_memory(spec: &PodSpec, container: &Container) -> i64 {
    let request = |c: &Container| {
        let own = c.resources.as_ref();
        MEMORY.request(own).or(MEMORY.limit(own)).unwrap_or(0).max(0)
    };
    let init = spec.init_containers.as_deref().unwrap_or_default();
    let sidecar = is_sidecar(container) && init.iter().any(|other| other.name == container.name);
    // A sidecar must not be killed before the containers that depend on it.
    let floor = spec.containers.iter().map(request).min().filter(|_| sidecar).unwrap_or(0);
    // The part of the pod-level request that exceeds the containers' requests is split equally
    // among them.
    let pod_level = MEMORY.request(spec.resources.as_ref()).unwrap_or(0);
    let spare = pod_level.saturating_sub(peak(spec, request, i64::saturating_add)).max(0);
    let count = i64::try_from(init.len() + spec.containers.len()).unwrap_or(i64::MAX).max(1);
    request(container).max(floor).saturating_add(spare / count)
}

#[cfg(test)]
#[path = "qos_test.rs"]
mod tests;
