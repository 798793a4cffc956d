//! Pods, Object and External metrics, which a metrics adapter serves through API aggregation.
//! Values are in thousandths.

use std::collections::HashMap;

use k8s_openapi::api::autoscaling::v2::{
    ExternalMetricSource, ExternalMetricStatus, MetricIdentifier, MetricStatus, MetricTarget,
    MetricValueStatus, ObjectMetricSource, ObjectMetricStatus, PodsMetricSource, PodsMetricStatus,
};
use quorate_objects::{Selector, kinds, pod, quantity};
use quorate_registry::Registry;
use serde_json::Value;

use super::PodWithUsage;
use super::proposal::{self, Sample, Target};

const CUSTOM: &str = "custom.metrics.k8s.io";
const EXTERNAL: &str = "external.metrics.k8s.io";

/// The proposed replica count and the metric's status, or an error message.
pub(super) type Measured = Result<(i32, MetricStatus), String>;

/// Reads the metrics of one scale target.
pub(super) struct Adapter<'a> {
    pub registry: &'a Registry,
    pub namespace: &'a str,
    pub selector: &'a Selector,
    pub replicas: i32,
    pub pods: &'a [PodWithUsage],
    pub tolerance: proposal::Tolerance,
}

impl Adapter<'_> {
    pub async fn pods_metric(&self, source: &PodsMetricSource) -> Measured {
        let metric = source.metric.clone();
        let query = [
            ("labelSelector", self.selector.to_string()),
            ("metricLabelSelector", selector_of(&metric)?),
        ];
        let path = ["namespaces", self.namespace, "pods", "*", metric.name.as_str()];
        let values: HashMap<String, i64> =
            self.values(CUSTOM, &path, &query).await?.into_iter().collect();
        let mut samples = Vec::new();
        for (object, _) in self.pods {
            let usage = object.metadata.name.as_ref().and_then(|name| values.get(name)).copied();
            // As in Kubernetes, a running pod counts whether or not it is ready.
            let phase = object.status.as_ref().and_then(|status| status.phase.as_deref());
            samples.push(Sample { usage, request: 0, ready: phase == Some("Running") });
        }
        let target = source.target.average_value.as_ref().ok_or("the metric has no target")?;
        let target = Target::Average(quantity::parsed(target).millis());
        let proposed = proposal::propose(self.replicas, &samples, target, self.tolerance)?;
        let average_value = Some(quantity::from_millis(proposed.average));
        let current = MetricValueStatus { average_value, ..MetricValueStatus::default() };
        let pods = Some(PodsMetricStatus { current, metric });
        Ok((proposed.replicas, MetricStatus { pods, ..MetricStatus::default() }))
    }

    pub async fn object_metric(&self, source: &ObjectMetricSource) -> Measured {
        let (metric, described_object) = (source.metric.clone(), source.described_object.clone());
        let api_version = described_object.api_version.as_deref().unwrap_or_default();
        let group = api_version.rsplit_once('/').map_or("", |(group, _)| group);
        let kind = kinds::find(|kind| kind.group == group && kind.kind == described_object.kind)
            .ok_or_else(|| format!("unknown kind {} in {api_version:?}", described_object.kind))?;
        let resource = kind.resource();
        // An autoscaler can read the metrics of its own namespace only.
        let mut path = vec!["namespaces", self.namespace];
        if *kind == kinds::NAMESPACE {
            path.push("metrics");
        } else {
            path.extend([resource.as_str(), described_object.name.as_str()]);
        }
        path.push(&metric.name);
        let query = [("metricLabelSelector", selector_of(&metric)?)];
        let values = self.values(CUSTOM, &path, &query).await?;
        let (replicas, current) = self.propose(&values, &source.target)?;
        let object = Some(ObjectMetricStatus { current, described_object, metric });
        Ok((replicas, MetricStatus { object, ..MetricStatus::default() }))
    }

    pub async fn external_metric(&self, source: &ExternalMetricSource) -> Measured {
        let metric = source.metric.clone();
        let query = [("labelSelector", selector_of(&metric)?)];
        let path = ["namespaces", self.namespace, metric.name.as_str()];
        let values = self.values(EXTERNAL, &path, &query).await?;
        let (replicas, current) = self.propose(&values, &source.target)?;
        let external = Some(ExternalMetricStatus { current, metric });
        Ok((replicas, MetricStatus { external, ..MetricStatus::default() }))
    }

    async fn values(
        &self,
        group: &str,
        path: &[&str],
        query: &[(&str, String)],
    ) -> Result<Vec<(String, i64)>, String> {
        let aggregator = self.registry.aggregator().ok_or("the API server is not running")?;
        let list = aggregator.get(group, path, query).await;
        list.and_then(|list| parse(&list))
            .map_err(|error| format!("unable to fetch metrics from {group}: {error}"))
    }

    /// Proposes replicas for a metric that describes the whole workload.
    fn propose(
        &self,
        values: &[(String, i64)],
        target: &MetricTarget,
    ) -> Result<(i32, MetricValueStatus), String> {
        let total = proposal::total(values.iter().map(|(_, value)| *value));
        let average = target.average_value.as_ref();
        let mut current = MetricValueStatus::default();
        let (goal, pods) = match average
            .filter(|_| target.type_ != "Value" || target.value.is_none())
        {
            Some(average) => {
                let replicas = i64::from(self.replicas.max(1));
                current.average_value = Some(quantity::from_millis(total / replicas));
                (quantity::parsed(average).millis().saturating_mul(replicas), replicas)
            }
            None => {
                let value = target.value.as_ref().ok_or("the metric has no target")?;
                current.value = Some(quantity::from_millis(total));
                let ready = self.pods.iter().filter(|(object, _)| pod::is_ready(object)).count();
                if ready == 0 {
                    return Err("no pod of the target is ready".into());
                }
                (quantity::parsed(value).millis(), i64::try_from(ready).unwrap_or(i64::MAX))
            }
        };
        Ok((proposal::propose_total(self.replicas, total, goal, pods, self.tolerance), current))
    }
}

fn selector_of(metric: &MetricIdentifier) -> Result<String, String> {
    let Some(selector) = &metric.selector else { return Ok(String::new()) };
    let selector = Selector::from_label_selector(selector).map_err(|error| error.to_string())?;
    Ok(selector.to_string())
}

/// The items of a metric list: the name of the described object, if any, and the value.
pub(super) fn parse(list: &Value) -> Result<Vec<(String, i64)>, String> {
    let mut values = Vec::new();
    for item in list["items"].as_array().into_iter().flatten() {
        let text = item["value"].as_str().map_or_else(|| item["value"].to_string(), str::to_owned);
        let value = quantity::Quantity::parse(&text)
            .map_err(|_| format!("the value {text:.40} is not a quantity"))?;
        let name = item["describedObject"]["name"].as_str().unwrap_or_default();
        values.push((name.to_owned(), value.millis()));
    }
    if values.is_empty() { Err("no metrics returned".into()) } else { Ok(values) }
}
