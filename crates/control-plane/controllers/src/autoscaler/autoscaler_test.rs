use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use quorate_registry::remote::{Aggregator, Availability};
use serde_json::json;

use super::*;
use crate::fake::{self, Cluster, typed};

fn samples(usages: &[i64]) -> Vec<Sample> {
    usages.iter().map(|usage| Sample { usage: Some(*usage), request: 100, ready: true }).collect()
}

fn proposed(current: i32, samples: &[Sample], percent: i32) -> i32 {
    let target = Target::Utilization(percent);
    proposal::propose(current, samples, target, Tolerance::of(None)).unwrap().replicas
}

#[test]
fn replicas_scale_with_usage_ratio() {
    assert_eq!(proposed(2, &samples(&[100, 100]), 50), 4);
    assert_eq!(proposed(2, &samples(&[52, 52]), 50), 2, "within the tolerance");
    assert_eq!(proposed(4, &samples(&[10, 10, 10, 10]), 50), 1);
    let average =
        proposal::propose(2, &samples(&[300, 300]), Target::Average(100), Tolerance::of(None));
    assert_eq!(average, Ok(Proposal { replicas: 6, average: 300, utilization: None }));
    assert!(proposal::propose(2, &[], Target::Utilization(50), Tolerance::of(None)).is_err());
    let none = [Sample { usage: Some(1), request: 0, ready: true }];
    assert!(proposal::propose(1, &none, Target::Utilization(50), Tolerance::of(None)).is_err());
}

#[test]
fn huge_requests_do_not_overflow() {
    let container =
        |name: &str| json!({"name": name, "resources": {"requests": {"memory": "5Ei"}}});
    let value = json!({"metadata": {"name": "p", "uid": "p"},
        "spec": {"containers": [container("a"), container("b")]},
        "status": {"phase": "Running"}});
    let object: Arc<Pod> = Arc::new(serde_json::from_value(value).unwrap());
    let used = Usage { memory_bytes: u64::MAX, ..Usage::default() };
    let usage = PodUsage {
        uid: "p".into(),
        containers: ["a", "b"].map(|name| (name.to_owned(), used)).into(),
        ..PodUsage::default()
    };
    let metric: MetricSpec = typed(json!({"type": "Resource", "resource":
        {"name": "memory", "target": {"type": "Utilization", "averageUtilization": 50}}}));
    let usage = Measurement { usage, since_ms: 0 };
    let pods = [(Arc::clone(&object), Some(usage.clone())), (object, Some(usage))];
    let proposal = one(&metric, 2, &pods, Tolerance::of(None), Timestamp::UNIX_EPOCH).unwrap();
    assert_eq!(proposal.average, i64::MAX / 2);
}

#[test]
fn cpu_from_before_readiness_is_ignored() {
    let at = |second: i64| Timestamp::from_second(second).unwrap();
    // The replicas proposed for one busy pod that started at second 0. `None` if it is ignored.
    let proposed = |resource: &str, ready: &str, changed: i64, since: i64| {
        let value = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c"}]},
            "status": {"phase": "Running", "startTime": Time(at(0)), "conditions": [
                {"type": "Ready", "status": ready, "lastTransitionTime": Time(at(changed))}]}});
        let object: Arc<Pod> = Arc::new(serde_json::from_value(value).unwrap());
        let used = Usage { cpu_nanocores: 3_000_000_000, memory_bytes: 3 };
        let usage = PodUsage { containers: vec![("c".to_owned(), used)], ..PodUsage::default() };
        let pods = [(object, Some(Measurement { usage, since_ms: since * 1000 }))];
        let metric: MetricSpec = typed(json!({"type": "Resource", "resource":
            {"name": resource, "target": {"type": "AverageValue", "averageValue": "1"}}}));
        let proposal = one(&metric, 1, &pods, Tolerance::of(None), at(since + 10));
        proposal.ok().map(|proposal| proposal.replicas)
    };
    assert_eq!(proposed("cpu", "False", 0, 5), None, "it is starting");
    assert_eq!(proposed("cpu", "True", 20, 15), None, "the window began before it was ready");
    assert_eq!(proposed("cpu", "True", 20, 25), Some(3));
    assert_eq!(proposed("cpu", "False", 0, 600), None, "it has never been ready");
    assert_eq!(proposed("cpu", "False", 590, 600), Some(3), "load has made it unready");
    assert_eq!(proposed("memory", "False", 0, 5), Some(3));
}

#[test]
fn huge_scale_changes_do_not_overflow() {
    let most = spec(json!(null));
    let mut memory = ScalingHistory::default();
    memory.changed(1000, i32::MAX);
    memory.changed(1001, i32::MAX);
    assert_eq!(memory.limit(&most, 1, 9, 1002).replicas, 1);
}

#[test]
fn missing_metrics_dampen_scaling() {
    let missing = Sample { usage: None, request: 100, ready: true };
    let unready = Sample { usage: Some(100), request: 100, ready: false };
    let with = |usages: &[i64], more: Sample| [samples(usages), vec![more]].concat();
    // Scaling up, the third pod is assumed idle: the ratio is 200/150 instead of 200/100.
    assert_eq!(proposed(3, &with(&[100, 100], missing), 50), 4);
    assert_eq!(proposed(3, &with(&[100, 100], unready), 50), 4, "what has just started, too");
    // Scaling down, the third pod is assumed to use its full request.
    assert_eq!(proposed(3, &with(&[10, 10], missing), 50), 3);
}

fn spec(behavior: Value) -> HorizontalPodAutoscalerSpec {
    typed(json!({"minReplicas": 1, "maxReplicas": 20, "behavior": behavior,
        "scaleTargetRef": {"kind": "Deployment", "name": "web"}}))
}

#[test]
fn scale_down_respects_stabilization_window() {
    let spec = spec(json!(null));
    let mut memory = ScalingHistory::default();
    assert_eq!(memory.limit(&spec, 5, 5, 1000).replicas, 5);
    let held = memory.limit(&spec, 5, 2, 1100);
    assert_eq!((held.replicas, held.why.unwrap().0), (5, "ScaleDownStabilized"));
    assert_eq!(memory.limit(&spec, 5, 3, 1200).replicas, 5);
    assert_eq!(memory.limit(&spec, 5, 2, 1301).replicas, 3, "the highest of 300 s");
    assert_eq!(memory.limit(&spec, 3, 2, 1501).replicas, 2);
}

#[test]
fn policies_limit_scaling_per_period() {
    let mut memory = ScalingHistory::default();
    let default = spec(json!(null));
    let first = memory.limit(&default, 2, 20, 1000);
    assert_eq!((first.replicas, first.why.unwrap().0), (6, "ScaleUpLimit"), "2 + 4 in 15 s");
    memory.changed(1000, 4);
    assert_eq!(memory.limit(&default, 6, 20, 1010).replicas, 6, "the period is not over");
    assert_eq!(memory.limit(&default, 6, 20, 1016).replicas, 12, "doubled");
    let slow = spec(json!({"scaleDown": {"stabilizationWindowSeconds": 0,
        "policies": [{"type": "Pods", "value": 1, "periodSeconds": 60}]},
        "scaleUp": {"selectPolicy": "Disabled"}}));
    let mut memory = ScalingHistory::default();
    assert_eq!(memory.limit(&slow, 8, 2, 1000).replicas, 7);
    memory.changed(1000, -1);
    assert_eq!(memory.limit(&slow, 7, 2, 1030).replicas, 7);
    assert_eq!(memory.limit(&slow, 7, 2, 1061).replicas, 6);
    assert_eq!(memory.limit(&slow, 6, 12, 1062).replicas, 6, "never up");
    let tenth = spec(json!({"scaleDown": {"stabilizationWindowSeconds": 0,
        "policies": [{"type": "Percent", "value": 10, "periodSeconds": 60}]}}));
    assert_eq!(
        ScalingHistory::default().limit(&tenth, 5, 1, 1000).replicas,
        4,
        "half a pod is one"
    );
    let many = memory.limit(&default, 30, 30, 2000);
    assert_eq!((many.replicas, many.why.unwrap().0), (20, "TooManyReplicas"));
}

#[test]
fn replicas_are_capped_at_global_limit() {
    let unbounded = HorizontalPodAutoscalerSpec { max_replicas: i32::MAX, ..spec(json!(null)) };
    let limited = ScalingHistory::default().limit(&unbounded, 90_000, i32::MAX, 1000);
    assert_eq!(limited.replicas, quorate_objects::MAX_REPLICAS);
    assert_eq!(limited.why.unwrap().0, "TooManyReplicas");
}

#[test]
fn adapter_metrics_scale_by_their_total() {
    let list =
        json!({"items": [{"value": "1500m", "describedObject": {"name": "a"}}, {"value": 2}]});
    assert_eq!(adapter::parse(&list).unwrap(), [("a".to_owned(), 1500), (String::new(), 2000)]);
    assert!(adapter::parse(&json!({"items": []})).is_err());
    assert!(adapter::parse(&json!({"items": [{"value": "many"}]})).is_err());
    assert_eq!(proposal::propose_total(3, 70, 30, 3, Tolerance::of(None)), 7);
    assert_eq!(proposal::propose_total(3, 31, 30, 3, Tolerance::of(None)), 3);
    assert_eq!(proposal::propose_total(3, -5, 30, 3, Tolerance::of(None)), 0);
}

/// A metrics adapter with one metric of each type.
struct FakeAdapter;

#[async_trait]
impl Aggregator for FakeAdapter {
    fn availability(&self, _: &APIService) -> Option<Availability> {
        None
    }

    async fn get(
        &self,
        group: &str,
        path: &[&str],
        query: &[(&str, String)],
    ) -> Result<Value, String> {
        let selector: String = query.iter().map(|(_, value)| value.as_str()).collect();
        let request = format!("{group}/{}?{selector}", path.join("/"));
        let items = match request.as_str() {
            "custom.metrics.k8s.io/namespaces/default/pods/*/load?app=web" => json!([
                {"describedObject": {"name": "a"}, "value": "60"},
                {"describedObject": {"name": "b"}, "value": "60"},
            ]),
            "custom.metrics.k8s.io/namespaces/default/services/front/hits?" => {
                json!([{"value": "90"}])
            }
            "external.metrics.k8s.io/namespaces/default/queue?" => {
                json!([{"value": "100"}, {"value": "50"}])
            }
            other => return Err(format!("no metric at {other}")),
        };
        Ok(json!({"items": items}))
    }
}

/// Reconciles an HPA with this metric for two running pods. Returns the Deployment's replicas and
/// the reason of the condition `ScalingActive`.
async fn scaled_by(kind: &str, mut source: Value) -> (Value, Value) {
    let cluster = Cluster::new(1).await;
    let adapter: Arc<dyn Aggregator> = Arc::new(FakeAdapter);
    cluster.registry.set_aggregator(Arc::downgrade(&adapter));
    cluster.create(fake::deployment("web", 2, "web:1")).await;
    for name in ["a", "b"] {
        let mut value = fake::template("web", "web:1");
        value["spec"]["nodeName"] = json!("n1");
        cluster.add(&kinds::POD, name, value).await;
    }
    cluster.until("two ready pods", |cluster| cluster.ready() == 2).await;
    source["target"] = json!({"type": "AverageValue", "averageValue": "30"});
    let mut metric = json!({"type": kind});
    metric[kind.to_lowercase()] = source;
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let spec = json!({"scaleTargetRef": target, "maxReplicas": 10, "metrics": [metric]});
    cluster.add(&kinds::HORIZONTAL_POD_AUTOSCALER, "web", json!({"spec": spec})).await;
    cluster.resync(&Autoscalers::new(cluster.context(), Duration::from_secs(15))).await;
    let active = cluster.condition(&kinds::HORIZONTAL_POD_AUTOSCALER, "web", "ScalingActive");
    let deployment = cluster.get(&kinds::DEPLOYMENT, "web").unwrap();
    (deployment["spec"]["replicas"].clone(), active["reason"].clone())
}

#[tokio::test]
async fn scales_deployment_on_adapter_metrics() {
    let front = json!({"apiVersion": "v1", "kind": "Service", "name": "front"});
    let valid = "ValidMetricFound";
    for (kind, source, wanted, reason) in [
        ("Pods", json!({"metric": {"name": "load"}}), 4, valid),
        ("Object", json!({"metric": {"name": "hits"}, "describedObject": front}), 3, valid),
        ("External", json!({"metric": {"name": "queue"}}), 5, valid),
        ("External", json!({"metric": {"name": "absent"}}), 2, "FailedGetExternalMetric"),
    ] {
        let outcome = Box::pin(scaled_by(kind, source)).await;
        assert_eq!(outcome, (json!(wanted), json!(reason)), "{kind}");
    }
}

#[test]
fn tolerance_is_set_per_direction() {
    let behavior = json!({"scaleUp": {"tolerance": "0.01"}, "scaleDown": {"tolerance": "500m"}});
    let tolerance = Tolerance::of(Some(&serde_json::from_value(behavior).unwrap()));
    let replicas = |total| proposal::propose_total(10, total, 100, 10, tolerance);
    assert_eq!([105, 60, 40].map(replicas), [11, 10, 4]);
}

#[test]
fn rescale_reason_names_its_cause() {
    let spec = HorizontalPodAutoscalerSpec { min_replicas: Some(2), ..spec(json!(null)) };
    let cpu = json!({"type": "Resource",
        "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let queue = json!({"type": "External",
        "external": {"metric": {"name": "queue"}, "target": {"type": "Value", "value": "1"}}});
    for (metric, current, desired, reason) in [
        (&cpu, 2, 4, "cpu resource utilization (percentage of request) above target"),
        (&queue, 2, 4, "external metric queue above target"),
        (&queue, 4, 2, "All metrics below target"),
        (&cpu, 30, 20, "Current number of replicas above Spec.MaxReplicas"),
        (&cpu, 1, 2, "Current number of replicas below Spec.MinReplicas"),
    ] {
        let metric: MetricSpec = serde_json::from_value(metric.clone()).unwrap();
        assert_eq!(rescale_reason(&spec, current, desired, &describe(&metric)), reason);
    }
}
