//! HorizontalPodAutoscaler (HPA) controller: scales workloads by the CPU and memory usage of their
//! pods, and by the metrics of an adapter.

mod adapter;
mod behavior;
mod proposal;
mod warm_up;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition,
    HorizontalPodAutoscalerSpec, HorizontalPodAutoscalerStatus, MetricSpec, MetricStatus,
    MetricTarget, MetricValueStatus, ResourceMetricStatus,
};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, Time};
use parking_lot::Mutex;
use quorate_objects::{Kind, Selector, kinds, pod, quantity};
use quorate_registry::metrics::{PodUsage, Usage};
use quorate_registry::{EventType, Object, ObjectEvent};
use serde_json::Value;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};
use adapter::{Adapter, Measured};
use behavior::ScalingHistory;
use proposal::{Proposal, Sample, Target, Tolerance};

/// Timeout for reading all metrics of one HPA.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const NANOS_PER_MILLI: u64 = 1_000_000;

pub struct Autoscalers {
    context: Arc<Context>,
    interval: Duration,
    memory: Mutex<HashMap<Key, ScalingHistory>>,
}

type PodWithUsage = (Arc<Pod>, Option<Measurement>);

/// A pod's last reported usage.
#[derive(Clone)]
struct Measurement {
    usage: PodUsage,
    /// Unix time at which the window of its CPU usage began, in milliseconds.
    since_ms: i64,
}

/// The object that an HPA scales.
struct ScaleTarget {
    object: Arc<Object>,
    value: Value,
    replicas: i32,
    selector: Selector,
}

/// The result of evaluating all metrics of an HPA.
#[derive(Default)]
struct MetricsReading {
    proposal: Option<i32>,
    /// Describes the metric that proposed the most replicas.
    metric: String,
    statuses: Vec<MetricStatus>,
    /// Reason and message of the first metric that could not be read.
    failure: Option<(String, String)>,
}

impl Autoscalers {
    /// `interval` is the time between two evaluations of an HPA's metrics.
    #[must_use]
    pub fn new(context: Arc<Context>, interval: Duration) -> Self {
        Self { context, interval, memory: Mutex::default() }
    }

    fn target(&self, autoscaler: &HorizontalPodAutoscaler) -> Result<ScaleTarget, String> {
        let reference = &autoscaler.spec.scale_target_ref;
        let namespace = autoscaler.metadata.namespace.as_deref().unwrap_or_default();
        let api_version = reference.api_version.as_deref().unwrap_or_default();
        let scalable = [
            &kinds::DEPLOYMENT,
            &kinds::REPLICA_SET,
            &kinds::REPLICATION_CONTROLLER,
            &kinds::STATEFUL_SET,
        ];
        let kind = Kind::by_gvk(api_version, &reference.kind);
        let kind = kind
            .filter(|kind| scalable.contains(kind))
            .ok_or_else(|| format!("cannot scale kind {} in {api_version:?}", reference.kind))?;
        let found = self.context.registry().cache().get(kind, namespace, &reference.name);
        let object =
            found.ok_or_else(|| format!("{} \"{}\" not found", kind.resource(), reference.name))?;
        let value = object.value();
        let mut selector = value["spec"]["selector"].clone();
        if *kind == kinds::REPLICATION_CONTROLLER {
            selector = serde_json::json!({"matchLabels": selector});
        }
        let selector: LabelSelector = serde_json::from_str(&selector.to_string())
            .map_err(|error| format!("invalid spec.selector: {error}"))?;
        let selector = Selector::from_label_selector(&selector).map_err(|e| e.to_string())?;
        let replicas = value["spec"]["replicas"].as_i64().unwrap_or(1);
        let replicas = i32::try_from(replicas).unwrap_or(i32::MAX);
        Ok(ScaleTarget { object, value, replicas, selector })
    }

    /// The target's active pods, with their resource usage.
    fn pods(&self, scaled: &ScaleTarget) -> Vec<PodWithUsage> {
        let registry = self.context.registry();
        let namespace = scaled.object.namespace();
        let all = registry.cache().list(&kinds::POD, Some(namespace));
        let matching = all.iter().filter(|object| scaled.selector.matches(object.labels()));
        let pods = matching.filter_map(|object| object.typed::<Pod>().ok());
        let active = pods.filter(|object| pod::is_active(object));
        let with_usage = active.map(|object| {
            let name = object.metadata.name.as_deref().unwrap_or_default();
            let usage = registry.metrics().pod(namespace, name);
            // Ignore usage reported for another pod of the same name.
            let usage = usage.filter(|(usage, _)| Some(&usage.uid) == object.metadata.uid.as_ref());
            let measurement = usage.map(|(usage, node)| {
                let since_ms = node.time_ms.saturating_sub(u64::from(node.window_ms));
                Measurement { usage, since_ms: i64::try_from(since_ms).unwrap_or(i64::MAX) }
            });
            (object, measurement)
        });
        with_usage.collect()
    }

    async fn read(
        &self,
        autoscaler: &HorizontalPodAutoscaler,
        scaled: &ScaleTarget,
    ) -> MetricsReading {
        let pods = self.pods(scaled);
        let adapter = Adapter {
            registry: self.context.registry(),
            namespace: scaled.object.namespace(),
            selector: &scaled.selector,
            replicas: scaled.replicas,
            pods: &pods,
            tolerance: Tolerance::of(autoscaler.spec.behavior.as_ref()),
        };
        let deadline = tokio::time::Instant::now() + READ_TIMEOUT;
        let mut reading = MetricsReading::default();
        for metric in autoscaler.spec.metrics.as_deref().unwrap_or_default() {
            let measured = tokio::time::timeout_at(deadline, measure(metric, &adapter)).await;
            match measured.unwrap_or_else(|_| Err("the metrics adapter timed out".into())) {
                Ok((replicas, status)) => {
                    reading.statuses.push(MetricStatus { type_: metric.type_.clone(), ..status });
                    if Some(replicas) > reading.proposal {
                        reading.proposal = Some(replicas);
                        reading.metric = describe(metric);
                    }
                }
                Err(error) => {
                    // Clients match statuses to metrics by position.
                    reading.statuses.push(MetricStatus::default());
                    let reason = format!("FailedGet{}Metric", metric.type_);
                    self.context.event(autoscaler, EventType::Warning, &reason, &error);
                    reading.failure.get_or_insert((reason, error));
                }
            }
        }
        // If a metric failed, the remaining metrics may scale up but not down.
        if reading.failure.is_some() {
            reading.proposal = reading.proposal.filter(|proposed| *proposed > scaled.replicas);
        }
        reading
    }

    async fn scale(
        &self,
        autoscaler: &HorizontalPodAutoscaler,
        scaled: &ScaleTarget,
        replicas: i32,
        metric: &str,
    ) -> Result<(), ControllerError> {
        let mut value = scaled.value.clone();
        value["spec"]["replicas"] = replicas.into();
        self.context.update_value(value).await?;
        let reason = rescale_reason(&autoscaler.spec, scaled.replicas, replicas, metric);
        let text = format!("New size: {replicas}; reason: {reason}");
        self.context.event(autoscaler, EventType::Normal, "SuccessfulRescale", &text);
        Ok(())
    }

    /// Computes the desired replica count, scales the target and returns the HPA's new status.
    async fn advance(
        &self,
        key: &Key,
        autoscaler: &HorizontalPodAutoscaler,
        now: Timestamp,
    ) -> Result<HorizontalPodAutoscalerStatus, ControllerError> {
        let mut status = autoscaler.status.clone().unwrap_or_default();
        status.observed_generation = autoscaler.metadata.generation;
        let scaled = match self.target(autoscaler) {
            Ok(scaled) => scaled,
            Err(error) => {
                let text = format!(
                    "the HPA controller was unable to get the target's current scale: {error}"
                );
                self.context.event(autoscaler, EventType::Warning, "FailedGetScale", &text);
                set(&mut status, "AbleToScale", "False", "FailedGetScale", &text, now);
                return Ok(status);
            }
        };
        let current = scaled.replicas;
        status.current_replicas = Some(current);
        if current == 0 {
            let text = "scaling is disabled since the replica count of the target is zero";
            set(&mut status, "ScalingActive", "False", "ScalingDisabled", text, now);
            status.desired_replicas = 0;
            return Ok(status);
        }
        let reading = self.read(autoscaler, &scaled).await;
        status.current_metrics = Some(reading.statuses);
        match (&reading.failure, reading.proposal) {
            (Some((reason, error)), None) => {
                let text = format!("the HPA was unable to compute the replica count: {error}");
                set(&mut status, "ScalingActive", "False", reason, &text, now);
            }
            _ => {
                let text = "the HPA was able to successfully calculate a replica count";
                set(&mut status, "ScalingActive", "True", "ValidMetricFound", text, now);
            }
        }
        let limited = {
            let mut memory = self.memory.lock();
            let memory = memory.entry(key.clone()).or_default();
            let proposed = reading.proposal.unwrap_or(current);
            memory.limit(&autoscaler.spec, current, proposed, now.as_second())
        };
        match &limited.why {
            Some((reason, text)) if limited.stabilized => {
                set(&mut status, "AbleToScale", "True", reason, text, now);
                no_limit(&mut status, now);
            }
            Some((reason, text)) => {
                ready(&mut status, now);
                set(&mut status, "ScalingLimited", "True", reason, text, now);
            }
            None => {
                ready(&mut status, now);
                no_limit(&mut status, now);
            }
        }
        status.desired_replicas = limited.replicas;
        if limited.replicas != current {
            self.scale(autoscaler, &scaled, limited.replicas, &reading.metric).await?;
            let mut memory = self.memory.lock();
            let memory = memory.entry(key.clone()).or_default();
            memory.changed(now.as_second(), limited.replicas - current);
            status.last_scale_time = Some(Time(now));
        }
        Ok(status)
    }
}

/// Why the target is scaled from `current` to `desired` replicas.
fn rescale_reason(
    spec: &HorizontalPodAutoscalerSpec,
    current: i32,
    desired: i32,
    metric: &str,
) -> String {
    if current > spec.max_replicas {
        "Current number of replicas above Spec.MaxReplicas".to_owned()
    } else if current < spec.min_replicas.unwrap_or(1) {
        "Current number of replicas below Spec.MinReplicas".to_owned()
    } else if desired > current {
        format!("{metric} above target")
    } else {
        "All metrics below target".to_owned()
    }
}

/// Names a metric in an event.
fn describe(metric: &MetricSpec) -> String {
    match (metric.type_.as_str(), &metric.pods, &metric.object, &metric.external) {
        ("Pods", Some(source), ..) => format!("pods metric {}", source.metric.name),
        ("Object", _, Some(source), _) => {
            format!("{} metric {}", source.described_object.kind, source.metric.name)
        }
        ("External", .., Some(source)) => format!("external metric {}", source.metric.name),
        _ => {
            let Some((name, target, container)) = source(metric) else { return String::new() };
            let scope = if container.is_some() { "container resource" } else { "resource" };
            match target.average_utilization {
                Some(_) => format!("{name} {scope} utilization (percentage of request)"),
                None => format!("{name} {scope}"),
            }
        }
    }
}

fn ready(status: &mut HorizontalPodAutoscalerStatus, now: Timestamp) {
    let text = "recommended size matches current size";
    set(status, "AbleToScale", "True", "ReadyForNewScale", text, now);
}

fn no_limit(status: &mut HorizontalPodAutoscalerStatus, now: Timestamp) {
    let text = "the desired count is within the acceptable range";
    set(status, "ScalingLimited", "False", "DesiredWithinRange", text, now);
}

async fn measure(metric: &MetricSpec, adapter: &Adapter<'_>) -> Measured {
    match (metric.type_.as_str(), &metric.pods, &metric.object, &metric.external) {
        ("Pods", Some(source), ..) => adapter.pods_metric(source).await,
        ("Object", _, Some(source), _) => adapter.object_metric(source).await,
        ("External", .., Some(source)) => adapter.external_metric(source).await,
        _ => {
            let now = quorate_objects::time::timestamp();
            let proposal = one(metric, adapter.replicas, adapter.pods, adapter.tolerance, now)?;
            Ok((proposal.replicas, status_of(metric, proposal)))
        }
    }
}

/// Computes the proposal for a Resource or ContainerResource metric.
fn one(
    metric: &MetricSpec,
    current: i32,
    pods: &[PodWithUsage],
    tolerance: Tolerance,
    now: Timestamp,
) -> Result<Proposal, String> {
    let (name, target, container) = source(metric).ok_or("unknown metric source")?;
    let memory = name == "memory";
    if !memory && name != "cpu" {
        return Err(format!("failed to get {name} utilization: only cpu and memory are measured"));
    }
    let figure = |usage: Usage| {
        let value =
            if memory { usage.memory_bytes } else { usage.cpu_nanocores.div_ceil(NANOS_PER_MILLI) };
        i64::try_from(value).unwrap_or(i64::MAX)
    };
    let sample = |(object, measurement): &PodWithUsage| {
        let used = measurement.as_ref().and_then(|Measurement { usage, .. }| {
            let wanted = |name: &str| container.is_none_or(|wanted| wanted == name);
            let figures: Vec<i64> = usage
                .containers
                .iter()
                .filter(|(name, _)| wanted(name))
                .map(|(_, usage)| figure(*usage))
                .collect();
            (!figures.is_empty()).then(|| proposal::total(figures))
        });
        let containers = object.spec.iter().flat_map(|spec| &spec.containers);
        let counted = containers.filter(|one| container.is_none_or(|name| name == one.name));
        let requests: Vec<i64> = counted.map(|one| request(one, memory)).collect();
        // The pod's utilization is undefined if any container has no request.
        let request = if requests.contains(&0) { 0 } else { proposal::total(requests) };
        let starting = !memory
            && measurement.as_ref().is_some_and(|one| warm_up::overlaps(object, one.since_ms, now));
        Sample { usage: used, request, ready: pod::phase(object) == "Running" && !starting }
    };
    let samples: Vec<Sample> = pods.iter().map(sample).collect();
    let wanted = match (target.average_utilization, &target.average_value) {
        (Some(percent), _) => Target::Utilization(percent),
        (None, Some(value)) if memory => Target::Average(quantity::bytes(value)),
        (None, Some(value)) => Target::Average(quantity::cpu_millis(value)),
        (None, None) => return Err("the metric has no target".into()),
    };
    proposal::propose(current, &samples, wanted, tolerance)
        .map_err(|error| format!("failed to get {name} utilization: {error}"))
}

fn request(container: &Container, memory: bool) -> i64 {
    let requests = container.resources.as_ref().and_then(|r| r.requests.as_ref());
    let Some(requests) = requests else { return 0 };
    if memory {
        requests.get("memory").map_or(0, quantity::bytes)
    } else {
        requests.get("cpu").map_or(0, quantity::cpu_millis)
    }
}

/// The metric's resource name, target and, for a ContainerResource metric, container name.
fn source(metric: &MetricSpec) -> Option<(&str, &MetricTarget, Option<&str>)> {
    if let Some(source) = &metric.resource {
        return Some((source.name.as_str(), &source.target, None));
    }
    let source = metric.container_resource.as_ref()?;
    Some((source.name.as_str(), &source.target, Some(source.container.as_str())))
}

fn status_of(metric: &MetricSpec, proposal: Proposal) -> MetricStatus {
    let name = source(metric).map(|(name, ..)| name.to_owned()).unwrap_or_default();
    let average = if name == "memory" {
        quantity::from_bytes(proposal.average)
    } else {
        quantity::from_millis(proposal.average)
    };
    let current = MetricValueStatus {
        average_utilization: proposal.utilization,
        average_value: Some(average),
        value: None,
    };
    let mut status = MetricStatus::default();
    match &metric.container_resource {
        Some(source) => {
            let container = source.container.clone();
            let of = ContainerResourceMetricStatus { container, current, name };
            status.container_resource = Some(of);
        }
        None => status.resource = Some(ResourceMetricStatus { current, name }),
    }
    status
}

fn set(
    status: &mut HorizontalPodAutoscalerStatus,
    condition: &str,
    value: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) {
    let conditions = status.conditions.get_or_insert_default();
    let at = conditions.iter().position(|one| one.type_ == condition);
    let old = at.map(|at| conditions.remove(at));
    let since = old.filter(|old| old.status == value).and_then(|old| old.last_transition_time);
    conditions.push(HorizontalPodAutoscalerCondition {
        type_: condition.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(since.unwrap_or(Time(now))),
        observed_generation: None,
    });
    conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
}

#[async_trait]
impl Controller for Autoscalers {
    fn name(&self) -> &'static str {
        "horizontalpodautoscaler"
    }

    /// Only spec changes trigger a reconcile. Metrics are polled at each resync.
    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = event.object.as_ref() else { return Vec::new() };
        if *object.kind != kinds::HORIZONTAL_POD_AUTOSCALER {
            return Vec::new();
        }
        let typed = object.typed::<HorizontalPodAutoscaler>();
        let seen = typed.is_ok_and(|one| {
            one.status.as_ref().and_then(|s| s.observed_generation) == one.metadata.generation
        });
        if seen { Vec::new() } else { vec![key_of(object)] }
    }

    fn all_keys(&self) -> Vec<Key> {
        let keys = self.context.keys(&kinds::HORIZONTAL_POD_AUTOSCALER);
        self.memory.lock().retain(|key, _| keys.contains(key));
        keys
    }

    fn interval(&self) -> Option<Duration> {
        Some(self.interval)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(autoscaler) = self.context.live(key) else { return Ok(Requeue::Done) };
        let status = self.advance(key, &autoscaler, quorate_objects::time::timestamp()).await?;
        if autoscaler.status.as_ref() != Some(&status) {
            let mut updated = HorizontalPodAutoscaler::clone(&autoscaler);
            updated.status = Some(status);
            self.context.update_status(&updated).await?;
        }
        Ok(Requeue::Done)
    }
}

#[cfg(test)]
#[path = "autoscaler_test.rs"]
mod tests;
