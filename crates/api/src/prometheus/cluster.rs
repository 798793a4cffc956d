//! Prometheus endpoint `GET /metrics/cluster`: node, workload and pod metrics from this master's
//! watch cache. Names and labels match kube-state-metrics and the kubelet where the meaning does,
//! so their dashboards and alerts work. One-hot series (conditions, phases) are exported only when
//! 1.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use quorate_metrics::{Kind, Sample, Scrape};
use quorate_objects::k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use quorate_objects::k8s_openapi::api::batch::v1::Job;
use quorate_objects::k8s_openapi::api::core::v1::Node;
use quorate_objects::{Typed, kinds, node, pod_network, quantity};
use quorate_registry::metrics::Usage;
use quorate_registry::{Cache, Metrics, Object, Registry};
use serde::Deserialize;

use super::{FORMAT, volumes};

/// The exported node resources and their units.
const RESOURCES: [(&str, &str); 3] = [("cpu", "core"), ("memory", "byte"), ("pods", "integer")];

pub(super) async fn answer(registry: Registry) -> Response {
    if !registry.cache().synced() {
        let text = "watch cache not synced yet; retry\n";
        return (StatusCode::SERVICE_UNAVAILABLE, text).into_response();
    }
    // Scanning all pods is slow, so run it on a blocking thread.
    let text = move || render(registry.cache(), registry.metrics());
    match quorate_host::spawn_blocking(text).await {
        Ok(text) => ([(CONTENT_TYPE, FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

fn render(cache: &Cache, metrics: &Metrics) -> String {
    let mut scrape = Scrape::default();
    nodes(&mut scrape, cache);
    network_checks(&mut scrape, cache);
    workloads(&mut scrape, cache);
    pods(&mut scrape, cache);
    volumes::write(&mut scrape, &cache.volume_protection());
    usage(&mut scrape, metrics);
    scrape.finish()
}

/// All objects of a type. Skips objects that fail to decode, which were already logged on arrival.
fn all<T: Typed>(cache: &Cache) -> Vec<(Arc<Object>, Arc<T>)> {
    let objects = cache.list(T::kind(), None).into_iter();
    objects.filter_map(|object| object.typed().ok().map(|typed| (object, typed))).collect()
}

fn nodes(scrape: &mut Scrape, cache: &Cache) {
    let nodes = all::<Node>(cache);
    let name = |object: &Object| ("node", object.name().to_owned());
    let conditions = nodes.iter().flat_map(|(object, node)| {
        let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.map(|condition| {
            let status = ("status", condition.status.to_lowercase());
            Sample([name(object), ("condition", condition.type_.clone()), status], 1)
        })
    });
    let help = "The condition of a node.";
    scrape.family("kube_node_status_condition", Kind::Gauge, help, conditions);
    let cordoned = |node: &Node| node.spec.as_ref().and_then(|spec| spec.unschedulable);
    let unschedulable = nodes
        .iter()
        .map(|(object, node)| Sample([name(object)], u8::from(cordoned(node).unwrap_or_default())));
    let help = "Whether a node is unschedulable (cordoned).";
    scrape.family("kube_node_spec_unschedulable", Kind::Gauge, help, unschedulable);
    let allocatable = nodes.iter().flat_map(|(object, node)| {
        let resources = node.status.as_ref().and_then(|status| status.allocatable.as_ref());
        RESOURCES.into_iter().filter_map(move |(resource, unit)| {
            let value = quantity::parsed(resources?.get(resource)?).millis() as f64 / 1e3;
            let labels = [name(object), ("resource", resource.into()), ("unit", unit.into())];
            Some(Sample(labels, value))
        })
    });
    let help = "Allocatable resources of a node.";
    scrape.family("kube_node_status_allocatable", Kind::Gauge, help, allocatable);
}

fn network_checks(scrape: &mut Scrape, cache: &Cache) {
    let nodes = all::<Node>(cache);
    let samples = nodes.iter().map(|(object, typed)| {
        let check = node::condition(typed, pod_network::HEALTHY);
        let failed = check.filter(|check| check.status == "False" && node::is_ready(typed));
        let reason = failed.and_then(|check| check.reason.clone()).unwrap_or_default();
        Sample([("node", object.name().to_owned()), ("reason", reason)], u8::from(failed.is_some()))
    });
    let help = "Whether a Ready node fails its network check, with the reason.";
    scrape.family("quorate_node_network_check_failed", Kind::Gauge, help, samples);
}

fn workloads(scrape: &mut Scrape, cache: &Cache) {
    let mut deployments = WorkloadGauges::<Deployment>::new(scrape, cache, "deployment");
    deployments.add("kube_deployment_spec_replicas", "Desired replicas.", |deployment| {
        deployment.spec.replicas
    });
    let help = "Available replicas.";
    deployments.add("kube_deployment_status_replicas_available", help, |deployment| {
        deployment.status.as_ref()?.available_replicas
    });
    let mut sets = WorkloadGauges::<StatefulSet>::new(scrape, cache, "statefulset");
    sets.add("kube_statefulset_replicas", "Desired replicas.", |set| set.spec.replicas);
    sets.add("kube_statefulset_status_replicas_ready", "Ready replicas.", |set| {
        set.status.as_ref()?.ready_replicas
    });
    let mut sets = WorkloadGauges::<DaemonSet>::new(scrape, cache, "daemonset");
    let help = "Nodes that should run the daemon pod.";
    sets.add("kube_daemonset_status_desired_number_scheduled", help, |set| {
        Some(set.status.as_ref()?.desired_number_scheduled)
    });
    sets.add("kube_daemonset_status_number_ready", "Nodes whose pod is ready.", |set| {
        Some(set.status.as_ref()?.number_ready)
    });
    let mut jobs = WorkloadGauges::<Job>::new(scrape, cache, "job_name");
    jobs.add("kube_job_status_active", "Active pods.", |job| job.status.as_ref()?.active);
    jobs.add("kube_job_status_failed", "Failed pods.", |job| job.status.as_ref()?.failed);
    jobs.add("kube_job_status_succeeded", "Succeeded pods.", |job| job.status.as_ref()?.succeeded);
}

/// Writes one gauge per object of a workload kind.
struct WorkloadGauges<'t, T> {
    scrape: &'t mut Scrape,
    objects: Vec<(Arc<Object>, Arc<T>)>,
    label: &'static str,
}

impl<'t, T: Typed> WorkloadGauges<'t, T> {
    /// `label` is the label key for the object's name.
    fn new(scrape: &'t mut Scrape, cache: &Cache, label: &'static str) -> Self {
        Self { scrape, objects: all(cache), label }
    }

    /// Adds a gauge. An unset field is exported as 0.
    fn add(&mut self, name: &str, help: &str, number: impl Fn(&T) -> Option<i32>) {
        let samples = self.objects.iter().map(|(object, typed)| {
            let name = (self.label, object.name().to_owned());
            Sample([namespace(object), name], number(typed).unwrap_or_default())
        });
        self.scrape.family(name, Kind::Gauge, help, samples);
    }
}

fn namespace(object: &Object) -> (&'static str, String) {
    ("namespace", object.namespace().to_owned())
}

/// The fields read from a pod's JSON; fully decoding 30,000 pods would take a second.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PartialPod {
    status: PartialPodStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PartialPodStatus {
    container_statuses: Vec<PartialContainerStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PartialContainerStatus {
    name: String,
    restart_count: u32,
    state: PartialContainerState,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartialContainerState {
    waiting: Option<PartialWaitingState>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartialWaitingState {
    reason: String,
}

fn pods(scrape: &mut Scrape, cache: &Cache) {
    let pods = cache.list(&kinds::POD, None);
    let of = |object: &Object| [namespace(object), ("pod", object.name().to_owned())];
    let field = |object: &Object, path| object.field(path).unwrap_or_default().to_owned();
    let places = pods.iter().map(|pod| {
        let [namespace, name] = of(pod);
        let uid = ("uid", pod.uid().to_owned());
        Sample([namespace, name, uid, ("node", field(pod, "spec.nodeName"))], 1)
    });
    scrape.family("kube_pod_info", Kind::Gauge, "Pod UID and node.", places);
    let phases = pods.iter().map(|pod| {
        let [namespace, name] = of(pod);
        Sample([namespace, name, ("phase", field(pod, "status.phase"))], 1)
    });
    scrape.family("kube_pod_status_phase", Kind::Gauge, "The phase of a pod.", phases);
    let mut containers = Vec::new();
    for pod in &pods {
        // The registry has already validated the JSON.
        let seen: PartialPod = serde_json::from_slice(&pod.json).unwrap_or_default();
        containers.extend(seen.status.container_statuses.into_iter().map(|status| (pod, status)));
    }
    let restarts = containers.iter().map(|(pod, container)| {
        let [namespace, name] = of(pod);
        let labels = [namespace, name, ("container", container.name.clone())];
        Sample(labels, container.restart_count)
    });
    let help = "Number of container restarts.";
    scrape.family("kube_pod_container_status_restarts_total", Kind::Counter, help, restarts);
    let waiting = containers.iter().filter_map(|(pod, container)| {
        let [namespace, name] = of(pod);
        let reason = ("reason", container.state.waiting.as_ref()?.reason.clone());
        Some(Sample([namespace, name, ("container", container.name.clone()), reason], 1))
    });
    let help = "Reason why a container is waiting.";
    scrape.family("kube_pod_container_status_waiting_reason", Kind::Gauge, help, waiting);
}

fn usage(scrape: &mut Scrape, metrics: &Metrics) {
    let (mut nodes, mut containers) = (Vec::new(), Vec::new());
    for (node, measured) in metrics.all() {
        for pod in &measured.pods {
            containers.extend(pod.containers.iter().map(|(container, usage)| {
                let namespace = ("namespace", pod.namespace.clone());
                let (pod, node) = (("pod", pod.name.clone()), ("node", node.clone()));
                ([namespace, pod, ("container", container.clone()), node], *usage)
            }));
        }
        nodes.push(([("node", node)], measured.node));
    }
    let cores = |usage: Usage| usage.cpu_nanocores as f64 / 1e9;
    let of_nodes = |value: fn(Usage) -> f64| {
        nodes.iter().map(move |(labels, usage)| Sample(labels.clone(), value(*usage)))
    };
    let of_containers = |value: fn(Usage) -> f64| {
        containers.iter().map(move |(labels, usage)| Sample(labels.clone(), value(*usage)))
    };
    let bytes = |usage: Usage| usage.memory_bytes as f64;
    let help = "CPU usage of a node, in cores.";
    scrape.family("quorate_node_cpu_cores", Kind::Gauge, help, of_nodes(cores));
    let help = "Memory working set of a node, in bytes.";
    scrape.family("node_memory_working_set_bytes", Kind::Gauge, help, of_nodes(bytes));
    let help = "CPU usage of a container, in cores.";
    scrape.family("quorate_container_cpu_cores", Kind::Gauge, help, of_containers(cores));
    let help = "Memory working set of a container, in bytes.";
    scrape.family("container_memory_working_set_bytes", Kind::Gauge, help, of_containers(bytes));
}

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
