//! Tests of evictions, ResourceQuotas, LimitRanges, PriorityClasses and ServiceAccounts, against an
//! in-memory store.

use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, ResourceQuota};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use quorate_objects::{Kind, kinds, pod};
use quorate_store::{Consistency, MemoryStore};
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::*;

struct Fixture {
    registry: Registry,
    /// A second master over the same store.
    other: Registry,
    _stop: DropGuard,
}

async fn fixture() -> Fixture {
    let store = MemoryStore::new();
    let cancel = CancellationToken::new();
    let start = || Registry::start(store.clone(), RegistryOptions::default(), cancel.clone());
    let (registry, other) = (start(), start());
    for one in [&registry, &other] {
        one.wait_synced(std::time::Duration::from_secs(20)).await.unwrap();
    }
    registry.ensure_system_objects(Some(1)).await.unwrap();
    Fixture { registry, other, _stop: cancel.drop_guard() }
}

impl Fixture {
    async fn create(&self, value: Value) -> Result<Arc<Object>, RegistryError> {
        let created = self.registry.create(value, &WriteOptions::default()).await;
        self.settle().await;
        created
    }

    /// Waits until both masters' caches have caught up with the store.
    async fn settle(&self) {
        for one in [&self.registry, &self.other] {
            one.sync_cache(Consistency::Linearizable).await.unwrap();
        }
    }

    async fn get(&self, kind: &'static Kind, name: &str) -> Value {
        let consistency = Consistency::Linearizable;
        self.registry.get(kind, "default", name, consistency).await.unwrap().value()
    }

    /// Creates a pod that is running and ready.
    async fn run(&self, name: &str) {
        self.create(pod_of(name, json!({}))).await.unwrap();
        self.begin(name).await;
        self.settle().await;
    }

    /// Marks the pod running and ready, without waiting for the caches.
    async fn begin(&self, name: &str) {
        let ready = |pod: &mut Pod| {
            pod::set_condition(pod, "Ready", "True", None, None);
            pod.status.get_or_insert_default().phase = Some("Running".into());
            true
        };
        let options = WriteOptions::default();
        self.registry.modify_status(&kinds::POD, "default", name, &options, ready).await.unwrap();
    }

    /// Writes the budget's status as the disruption controller would.
    async fn budget_status(&self, allowed: i32, healthy: i32) {
        let set = |budget: &mut PodDisruptionBudget| {
            let status = budget.status.get_or_insert_default();
            status.disruptions_allowed = Some(allowed);
            status.current_healthy = Some(healthy);
            status.desired_healthy = Some(1);
            status.observed_generation = budget.metadata.generation;
            true
        };
        let (kind, options) = (&kinds::POD_DISRUPTION_BUDGET, WriteOptions::default());
        self.registry.modify_status(kind, "default", "web", &options, set).await.unwrap();
        self.settle().await;
    }
}

fn pod_of(name: &str, resources: Value) -> Value {
    let container = json!({"name": "c", "image": "i:1", "resources": resources});
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "labels": {"app": "web"}},
        "spec": {"nodeName": "n1", "containers": [container]}})
}

fn named(kind: &Kind, name: &str, spec: Value) -> Value {
    json!({"apiVersion": kind.api_version(), "kind": kind.kind,
        "metadata": {"name": name, "namespace": "default"}, "spec": spec})
}

fn budget() -> Value {
    let selector = json!({"matchLabels": {"app": "web"}});
    let spec = json!({"minAvailable": 1, "selector": selector});
    named(&kinds::POD_DISRUPTION_BUDGET, "web", spec)
}

/// The second master's cache may not have the budget yet.
#[tokio::test]
async fn new_pdb_applies_on_every_master() {
    let f = fixture().await;
    f.run("a").await;
    f.registry.create(budget(), &WriteOptions::default()).await.unwrap();
    let early = f.other.evict("default", "a", &DeleteOptions::default()).await.unwrap_err();
    assert_eq!(early.code(), Code::TooManyRequests, "{early}");
}

#[tokio::test]
async fn concurrent_evictions_cannot_exceed_pdb() {
    let f = fixture().await;
    for name in ["a", "b", "c"] {
        f.run(name).await;
    }
    f.create(budget()).await.unwrap();
    let options = DeleteOptions::default();
    // The controller has not computed the new budget's status yet, so the client must retry.
    let early = f.registry.evict("default", "a", &options).await.unwrap_err();
    assert_eq!(early.code(), Code::TooManyRequests, "{early}");
    f.budget_status(1, 3).await;
    let both =
        [f.registry.evict("default", "a", &options), f.other.evict("default", "b", &options)];
    let outcomes = join_all(both).await;
    let refused: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).collect();
    assert_eq!(refused.len(), 1, "one was allowed: {refused:?}");
    let text = refused[0].to_string();
    assert!(text.contains("needs 1 healthy pods and has 3 currently"), "{text}");
    f.settle().await;
    let status = f.get(&kinds::POD_DISRUPTION_BUDGET, "web").await["status"].clone();
    assert_eq!(status["disruptionsAllowed"], 0);
    assert_eq!(status["disruptedPods"].as_object().unwrap().len(), 1);
    let name = status["disruptedPods"].as_object().unwrap().keys().next().unwrap().clone();
    let evicted = f.get(&kinds::POD, &name).await;
    assert!(evicted["metadata"]["deletionTimestamp"].is_string());
    let conditions = evicted["status"]["conditions"].as_array().unwrap();
    assert!(conditions.iter().any(|one| one["type"] == "DisruptionTarget"));
    // A dry run is not charged to the budget.
    f.budget_status(1, 2).await;
    let trial = DeleteOptions { dry_run: true, ..DeleteOptions::default() };
    f.registry.evict("default", "c", &trial).await.unwrap();
    let status = f.get(&kinds::POD_DISRUPTION_BUDGET, "web").await["status"].clone();
    assert_eq!(status["disruptionsAllowed"], 1);
}

#[tokio::test]
async fn pending_pod_eviction_ignores_pdb() {
    let f = fixture().await;
    f.create(budget()).await.unwrap();
    f.budget_status(0, 1).await;
    f.create(pod_of("pending", json!({}))).await.unwrap();
    f.registry.evict("default", "pending", &DeleteOptions::default()).await.unwrap();
}

/// The pod's last reported readiness is ignored, and the other pods satisfy the budget.
#[tokio::test]
async fn evicts_pod_on_unreachable_node() {
    let f = fixture().await;
    f.create(budget()).await.unwrap();
    f.run("a").await;
    f.budget_status(0, 1).await;
    let options = DeleteOptions::default();
    let refused = f.registry.evict("default", "a", &options).await.unwrap_err();
    assert_eq!(refused.code(), Code::TooManyRequests, "{refused}");
    let taint = json!({"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"});
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
        "spec": {"taints": [taint]}});
    f.create(node).await.unwrap();
    f.registry.evict("default", "a", &options).await.unwrap();
}

/// The second master's cache may still show the pod as pending.
#[tokio::test]
async fn pdb_protects_newly_ready_pod_on_every_master() {
    let f = fixture().await;
    f.create(budget()).await.unwrap();
    f.create(pod_of("a", json!({}))).await.unwrap();
    f.budget_status(0, 1).await;
    f.begin("a").await;
    let refused = f.other.evict("default", "a", &DeleteOptions::default()).await.unwrap_err();
    assert_eq!(refused.code(), Code::TooManyRequests, "{refused}");
}

#[tokio::test]
async fn failed_eviction_precondition_does_not_charge_pdb() {
    let f = fixture().await;
    f.create(budget()).await.unwrap();
    f.run("a").await;
    f.budget_status(1, 2).await;
    let allowed = async || {
        f.get(&kinds::POD_DISRUPTION_BUDGET, "web").await["status"]["disruptionsAllowed"].clone()
    };
    let revision = f.registry.cache().get(&kinds::POD, "default", "a").unwrap().revision;
    let at = |revision| DeleteOptions { revision: Some(revision), ..DeleteOptions::default() };
    let earlier = DeleteOptions { uid: Some("earlier".into()), ..DeleteOptions::default() };
    for wrong in [earlier, at(revision - 1)] {
        let error = f.registry.evict("default", "a", &wrong).await.unwrap_err();
        assert!(error.is_conflict(), "{error}");
    }
    assert_eq!(allowed().await, 1);
    let now = f.registry.cache().get(&kinds::POD, "default", "a").unwrap().revision;
    assert_eq!(now, revision, "nothing was written on it");
    f.registry.evict("default", "a", &at(revision)).await.unwrap();
    assert_eq!(allowed().await, 0);
}

fn quota(hard: Value) -> Value {
    named(&kinds::RESOURCE_QUOTA, "few", json!({"hard": hard}))
}

#[tokio::test]
async fn concurrent_masters_cannot_exceed_quota() {
    let f = fixture().await;
    f.create(quota(json!({"pods": "5", "count/configmaps": "1"}))).await.unwrap();
    let names: Vec<String> = (0..12).map(|n| format!("p{n}")).collect();
    let creations = names.iter().enumerate().map(|(n, name)| {
        let master = if n % 2 == 0 { &f.registry } else { &f.other };
        async move { master.create(pod_of(name, json!({})), &WriteOptions::default()).await }
    });
    let outcomes = join_all(creations).await;
    let created = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    assert_eq!(created, 5);
    let refused = outcomes.iter().find_map(|outcome| outcome.as_ref().err()).unwrap();
    assert_eq!(refused.code(), Code::Forbidden);
    let text = refused.to_string();
    let wanted = "exceeded quota: few, requested: pods=1, used: pods=5, limited: pods=5";
    assert!(text.ends_with(wanted), "{text}");
    f.settle().await;
    assert_eq!(f.get(&kinds::RESOURCE_QUOTA, "few").await["status"]["used"]["pods"], "5");
    let map = |name: &str| testing::config_map(name, "v");
    f.create(map("one")).await.unwrap();
    assert!(f.create(map("two")).await.unwrap_err().to_string().contains("count/configmaps=1"));
}

#[tokio::test]
async fn internal_writes_preserve_managed_fields() {
    let f = fixture().await;
    let client = WriteOptions { field_manager: Some("helm".into()), ..WriteOptions::default() };
    let created = f.registry.create(quota(json!({"pods": "5"})), &client).await.unwrap();
    let owners = created.value()["metadata"]["managedFields"].clone();
    assert_eq!(owners[0]["manager"], "helm");
    f.settle().await;

    f.create(pod_of("charged", json!({}))).await.unwrap();
    let (kind, internal) = (&kinds::RESOURCE_QUOTA, WriteOptions::default());
    let label = |quota: &mut ResourceQuota| {
        quota.metadata.labels = Some([("a".into(), "b".into())].into());
        true
    };
    f.registry.modify(kind, "default", "few", &internal, label).await.unwrap();
    let forget_limits = |quota: &mut ResourceQuota| {
        quota.status.get_or_insert_default().hard = None;
        true
    };
    f.registry.modify_status(kind, "default", "few", &internal, forget_limits).await.unwrap();

    let stored = f.get(kind, "few").await;
    assert_eq!(stored["status"], json!({"used": {"pods": "1"}}));
    assert_eq!(stored["metadata"]["labels"]["a"], "b");
    assert_eq!(stored["metadata"]["managedFields"], owners);
}

#[tokio::test]
async fn quota_counts_pod_requests_and_limits() {
    let f = fixture().await;
    f.create(quota(json!({"requests.cpu": "1", "limits.memory": "1Gi"}))).await.unwrap();
    let silent = f.create(pod_of("silent", json!({}))).await.unwrap_err().to_string();
    let wanted = "failed quota: few: must specify limits.memory for: c; requests.cpu for: c";
    assert!(silent.ends_with(wanted), "{silent}");
    let resources = json!({"requests": {"cpu": "600m"}, "limits": {"memory": "512Mi"}});
    f.create(pod_of("first", resources.clone())).await.unwrap();
    let used = f.get(&kinds::RESOURCE_QUOTA, "few").await["status"]["used"].clone();
    assert_eq!(used, json!({"requests.cpu": "600m", "limits.memory": "512Mi"}));
    let second = f.create(pod_of("second", resources)).await.unwrap_err().to_string();
    let wanted = "requested: requests.cpu=600m, used: requests.cpu=600m, limited: requests.cpu=1";
    assert!(second.contains(wanted), "{second}");
    // A full recount gives the same usage.
    let counted = f.registry.cache().read(|view| {
        let object = view.get(&kinds::RESOURCE_QUOTA, "default", "few").unwrap();
        let quota = object.typed::<ResourceQuota>().unwrap();
        quota::status(&quota, &quota::counted_usage(view, &quota))
    });
    assert_eq!(serde_json::to_value(counted.used).unwrap(), used);
}

/// Sidecars run concurrently with the regular containers, so their resources add up, as does the
/// pod overhead.
#[tokio::test]
async fn quotas_count_sidecars_and_overhead() {
    let f = fixture().await;
    f.create(quota(json!({"requests.cpu": "2", "limits.memory": "1Gi"}))).await.unwrap();
    let resources = json!({"requests": {"cpu": "1"}, "limits": {"memory": "128Mi"}});
    let with_init = |name: &str, policy: Option<&str>| {
        let mut pod = pod_of(name, resources.clone());
        let mut init = json!({"name": "i", "image": "i:1", "resources": resources});
        init["restartPolicy"] = json!(policy);
        pod["spec"]["initContainers"] = json!([init]);
        pod
    };
    let used = async || f.get(&kinds::RESOURCE_QUOTA, "few").await["status"]["used"].clone();
    f.create(with_init("first", Some("Always"))).await.unwrap();
    assert_eq!(used().await, json!({"requests.cpu": "2", "limits.memory": "256Mi"}));
    let second = f.create(with_init("second", None)).await.unwrap_err().to_string();
    let wanted = "requested: requests.cpu=1, used: requests.cpu=2, limited: requests.cpu=2";
    assert!(second.contains(wanted), "{second}");
    let mut large = with_init("large", None);
    large["metadata"]["namespace"] = json!("other");
    large["spec"]["overhead"] = json!({"cpu": "250m", "memory": "64Mi", "example.com/x": "1"});
    let object = Object::from_value(&kinds::POD, large, 1).unwrap();
    let usage = quota::usage(&object);
    let of = |name: &str| usage.get(name).map(ToString::to_string);
    assert_eq!(of("requests.cpu").as_deref(), Some("1250m"));
    assert_eq!(of("limits.memory"), Some((192 * 1024 * 1024).to_string()));
    assert_eq!(of("requests.example.com/x").as_deref(), Some("1"));
    assert_eq!(of("limits.cpu"), None);
}

#[tokio::test]
async fn init_containers_must_specify_quota_resources() {
    let f = fixture().await;
    f.create(quota(json!({"limits.memory": "100Mi"}))).await.unwrap();
    for policy in [None, Some("Always")] {
        let mut pod = pod_of("p", json!({"limits": {"memory": "10Mi"}}));
        pod["spec"]["initContainers"] =
            json!([{"name": "i", "image": "i:1", "restartPolicy": policy}]);
        let error = f.create(pod).await.unwrap_err().to_string();
        assert!(error.ends_with("must specify limits.memory for: i"), "{error}");
    }
}

#[tokio::test]
async fn quota_can_forbid_cross_namespace_affinity() {
    let f = fixture().await;
    let mut none = quota(json!({"pods": "0"}));
    none["spec"]["scopes"] = json!(["CrossNamespacePodAffinity"]);
    f.create(none).await.unwrap();
    let own = json!({"topologyKey": "zone", "labelSelector": {}});
    let (mut named, mut selected) = (own.clone(), own.clone());
    named["namespaces"] = json!(["other"]);
    selected["namespaceSelector"] = json!({});
    let mut count = 0;
    for (term, crosses) in [(own, false), (named, true), (selected, true)] {
        let weighted = json!({"weight": 1, "podAffinityTerm": term});
        for (when, term) in [("required", &term), ("preferred", &weighted)] {
            for side in ["podAffinity", "podAntiAffinity"] {
                count += 1;
                let mut pod = pod_of(&format!("p{count}"), json!({}));
                let list = format!("{when}DuringSchedulingIgnoredDuringExecution");
                pod["spec"]["affinity"] = json!({side: {list: [term]}});
                let error = f.create(pod).await.err().map(|error| error.to_string());
                let exceeded = error.map(|text| text.contains("exceeded quota"));
                assert_eq!(exceeded, crosses.then_some(true), "{side} {when} {term}");
            }
        }
    }
}

#[tokio::test]
async fn pod_entering_quota_scope_is_charged_once() {
    let f = fixture().await;
    let mut one = quota(json!({"pods": "1"}));
    one["spec"]["scopes"] = json!(["Terminating"]);
    f.create(one).await.unwrap();
    for name in ["a", "b"] {
        f.create(pod_of(name, json!({}))).await.unwrap();
    }
    for (name, seconds, admitted) in [("a", 60, true), ("a", 30, true), ("b", 60, false)] {
        let mut pod = f.get(&kinds::POD, name).await;
        pod["spec"]["activeDeadlineSeconds"] = json!(seconds);
        let updated = f.registry.update(pod, &WriteOptions::default()).await;
        assert_eq!(updated.is_ok(), admitted, "{name}: {updated:?}");
    }
}

#[tokio::test]
async fn limit_range_bounds_pvc_expansion() {
    let f = fixture().await;
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}},
    });
    f.create(named(&kinds::PERSISTENT_VOLUME_CLAIM, "data", spec)).await.unwrap();
    let limits = json!({"limits": [{"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}}]});
    f.create(named(&kinds::LIMIT_RANGE, "small", limits)).await.unwrap();
    let options = WriteOptions::default();
    let mut claim = f.get(&kinds::PERSISTENT_VOLUME_CLAIM, "data").await;
    claim["status"]["phase"] = json!("Bound");
    let mut claim = f.registry.update_status(claim, &options).await.unwrap().value();
    claim["metadata"]["labels"] = json!({"predates": "the-range"});
    let mut claim = f.registry.update(claim, &options).await.unwrap().value();
    claim["spec"]["resources"]["requests"]["storage"] = json!("3Gi");
    let error = f.registry.update(claim, &options).await.unwrap_err().to_string();
    assert!(error.contains("maximum storage usage"), "{error}");
}

/// Negative overhead would reduce the counted usage and let pods exceed the quota.
#[tokio::test]
async fn rejects_negative_pod_overhead() {
    let f = fixture().await;
    f.create(quota(json!({"requests.cpu": "1"}))).await.unwrap();
    let mut greedy = pod_of("greedy", json!({"requests": {"cpu": "10"}}));
    greedy["spec"]["overhead"] = json!({"cpu": "-10"});
    let error = f.create(greedy).await.unwrap_err();
    assert_eq!(error.fields()[0].path, "spec.overhead[cpu]", "{error}");
}

#[tokio::test]
async fn rejects_update_that_exceeds_quota() {
    let f = fixture().await;
    let hard = json!({"services.nodeports": "2", "requests.storage": "3Gi"});
    f.create(quota(hard)).await.unwrap();
    let port = |number: u32| json!({"name": format!("p{number}"), "port": number});
    let service = |kind: &str, ports: Value| {
        named(&kinds::SERVICE, "web", json!({"type": kind, "ports": ports}))
    };
    let replace = async |value: Value| f.registry.update(value, &WriteOptions::default()).await;
    f.create(service("ClusterIP", json!([port(1), port(2), port(3)]))).await.unwrap();
    let many = replace(service("NodePort", json!([port(1), port(2), port(3)]))).await.unwrap_err();
    assert_eq!(many.code(), Code::Forbidden);
    let wanted = "services \"web\" is forbidden: exceeded quota: few, requested: \
                  services.nodeports=3, used: services.nodeports=0, limited: services.nodeports=2";
    assert_eq!(many.to_string(), wanted);
    replace(service("NodePort", json!([port(1), port(2)]))).await.unwrap();
    f.settle().await;
    let used = |quota: Value| quota["status"]["used"].clone();
    let now = used(f.get(&kinds::RESOURCE_QUOTA, "few").await);
    assert_eq!(now["services.nodeports"], "2");
    // An update that does not increase usage is admitted even at the limit.
    let mut labelled = service("NodePort", json!([port(1), port(2)]));
    labelled["metadata"]["labels"] = json!({"a": "b"});
    replace(labelled).await.unwrap();

    let claim = |size: &str| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "local",
                          "resources": {"requests": {"storage": size}}});
        named(&kinds::PERSISTENT_VOLUME_CLAIM, "data", spec)
    };
    let mut bound = f.create(claim("1Gi")).await.unwrap().value();
    bound["status"]["phase"] = json!("Bound");
    f.registry.update_status(bound, &WriteOptions::default()).await.unwrap();
    let large = replace(claim("4Gi")).await.unwrap_err().to_string();
    let wanted = "requested: requests.storage=3Gi, used: requests.storage=1Gi, limited: \
                  requests.storage=3Gi";
    assert!(large.ends_with(wanted), "{large}");
    replace(claim("3Gi")).await.unwrap();
}

#[tokio::test]
async fn limit_range_applies_defaults_and_bounds() {
    let f = fixture().await;
    let item = json!({"type": "Container", "max": {"cpu": "1"}, "min": {"cpu": "100m"},
        "default": {"cpu": "500m"}, "defaultRequest": {"cpu": "200m"}});
    f.create(named(&kinds::LIMIT_RANGE, "bounds", json!({"limits": [item]}))).await.unwrap();
    f.create(pod_of("plain", json!({}))).await.unwrap();
    let plain = f.get(&kinds::POD, "plain").await;
    let resources = json!({"limits": {"cpu": "500m"}, "requests": {"cpu": "200m"}});
    assert_eq!(plain["spec"]["containers"][0]["resources"], resources);
    assert_eq!(plain["status"]["qosClass"], "Burstable");
    let large = f.create(pod_of("large", json!({"limits": {"cpu": "2"}}))).await.unwrap_err();
    let wanted =
        "pods \"large\" is forbidden: maximum cpu usage per Container is 1, but limit is 2";
    assert_eq!(large.to_string(), wanted);
    let small = json!({"limits": {"cpu": "50m"}});
    let small = f.create(pod_of("small", small)).await.unwrap_err().to_string();
    assert!(
        small.contains("minimum cpu usage per Container is 100m, but request is 50m"),
        "{small}"
    );
}

/// A pod's total is the sum of its containers and sidecars, or its largest init container if that
/// is larger.
#[tokio::test]
async fn pod_limit_range_counts_concurrent_containers() {
    let f = fixture().await;
    let item = json!({"type": "Pod", "max": {"cpu": "1"}});
    f.create(named(&kinds::LIMIT_RANGE, "bounds", json!({"limits": [item]}))).await.unwrap();
    let pod = |name: &str, init: &str, policy: Option<&str>| {
        let half = |cpu: &str| json!({"limits": {"cpu": cpu}});
        let mut pod = pod_of(name, half("500m"));
        pod["spec"]["initContainers"] = json!([{"name": "i", "image": "i:1",
            "resources": half(init), "restartPolicy": policy}]);
        pod
    };
    f.create(pod("before", "1", None)).await.unwrap();
    f.create(pod("beside", "500m", Some("Always"))).await.unwrap();
    for (name, policy) in [("large-before", None), ("large-beside", Some("Always"))] {
        let init = if policy.is_some() { "600m" } else { "1100m" };
        let error = f.create(pod(name, init, policy)).await.unwrap_err().to_string();
        let wanted = "maximum cpu usage per Pod is 1, but limit is 1100m";
        assert!(error.contains(wanted), "{error}");
    }
}

#[tokio::test]
async fn resolves_priority_class_and_service_account() {
    let f = fixture().await;
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": {"name": "high"}, "value": 1000});
    f.create(class).await.unwrap();
    let mut pod = pod_of("a", json!({}));
    pod["spec"]["priorityClassName"] = json!("high");
    f.create(pod.clone()).await.unwrap();
    let spec = f.get(&kinds::POD, "a").await["spec"].clone();
    assert_eq!((&spec["priority"], &spec["serviceAccountName"]), (&json!(1000), &json!("default")));
    pod["metadata"]["name"] = json!("b");
    pod["spec"]["priorityClassName"] = json!("system-node-critical");
    f.create(pod.clone()).await.unwrap();
    assert_eq!(f.get(&kinds::POD, "b").await["spec"]["priority"], 2_000_001_000);
    pod["metadata"]["name"] = json!("c");
    pod["spec"]["priorityClassName"] = json!("highest");
    let unknown = f.create(pod).await.unwrap_err().to_string();
    assert!(unknown.ends_with("no PriorityClass with name highest was found"), "{unknown}");
    let mut pod = pod_of("d", json!({}));
    pod["spec"]["serviceAccountName"] = json!("robot");
    let unknown = f.create(pod.clone()).await.unwrap_err().to_string();
    assert!(unknown.contains("serviceaccount \"robot\" not found"), "{unknown}");
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"name": "robot", "namespace": "default"},
        "imagePullSecrets": [{"name": "private"}]});
    f.create(account).await.unwrap();
    let secrets = |made: Arc<Object>| made.value()["spec"]["imagePullSecrets"].clone();
    let made = f.create(pod.clone()).await.unwrap();
    assert_eq!(secrets(made), json!([{"name": "private"}]));
    pod["metadata"]["name"] = json!("e");
    pod["spec"]["imagePullSecrets"] = json!([]);
    let by_user = WriteOptions { field_manager: Some("me".into()), ..WriteOptions::default() };
    let made = f.registry.create(pod.clone(), &by_user).await.unwrap();
    assert_eq!(secrets(made), json!([{"name": "private"}]));
    pod["metadata"]["name"] = json!("f");
    pod["spec"]["imagePullSecrets"] = json!([{"name": "own"}]);
    assert_eq!(secrets(f.create(pod).await.unwrap()), json!([{"name": "own"}]));
}

/// A pod's priority comes only from its PriorityClass, for both client and internal writes.
#[tokio::test]
async fn priority_comes_only_from_priority_class() {
    let f = fixture().await;
    let class = |name: &str, value: i32, default: bool| {
        json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
            "metadata": {"name": name}, "value": value, "globalDefault": default,
            "preemptionPolicy": "Never"})
    };
    let pod = |name: &str, class: Option<&str>, priority: Option<i32>, policy: Option<&str>| {
        let mut pod = pod_of(name, json!({}));
        pod["spec"]["priorityClassName"] = json!(class);
        pod["spec"]["priority"] = json!(priority);
        pod["spec"]["preemptionPolicy"] = json!(policy);
        pod
    };
    f.create(class("low", 10, false)).await.unwrap();
    let by_user = WriteOptions { field_manager: Some("me".into()), ..WriteOptions::default() };
    for options in [WriteOptions::default(), by_user] {
        let create = async |value: Value| f.registry.create(value, &options).await;
        let alone = create(pod("a", None, Some(1_000_000), None)).await.unwrap_err();
        assert_eq!(alone.code(), Code::Forbidden);
        let text = "pods \"a\" is forbidden: the integer value of priority (1000000) must not be \
                    provided in pod spec; priority admission controller computed 0 from the given \
                    PriorityClass name";
        assert_eq!(alone.to_string(), text);
        let other = create(pod("a", Some("low"), Some(11), None)).await.unwrap_err().to_string();
        assert!(other.contains("(11)") && other.contains("computed 10"), "{other}");
        let eager = pod("a", Some("low"), Some(10), Some("PreemptLowerPriority"));
        let eager = create(eager).await.unwrap_err().to_string();
        let text = "the string value of PreemptionPolicy (PreemptLowerPriority) must not be";
        assert!(eager.contains(text) && eager.contains("computed Never"), "{eager}");
    }
    let spec = |object: Arc<Object>| object.value()["spec"].clone();
    let plain = spec(f.create(pod("plain", None, None, None)).await.unwrap());
    assert_eq!(plain["priority"], 0);
    assert_eq!(plain["preemptionPolicy"], "PreemptLowerPriority");
    // Explicit values are accepted if they match the computed ones.
    f.create(pod("zero", None, Some(0), Some("PreemptLowerPriority"))).await.unwrap();
    let low = spec(f.create(pod("low", Some("low"), Some(10), None)).await.unwrap());
    assert_eq!(low["preemptionPolicy"], "Never");
    let critical = pod("critical", Some("system-node-critical"), Some(2_000_001_000), None);
    f.create(critical).await.unwrap();
    f.create(class("usual", 5, true)).await.unwrap();
    let usual = spec(f.create(pod("usual", None, Some(5), None)).await.unwrap());
    assert_eq!(usual["priorityClassName"], "usual");
    let text = f.create(pod("b", None, Some(0), None)).await.unwrap_err().to_string();
    assert!(text.contains("computed 5"), "{text}");
}

#[tokio::test]
async fn token_volume_is_added_unless_declined_and_survives_updates() {
    let fixture = fixture().await;
    let mut declining = pod_of("declining", json!({}));
    declining["spec"]["automountServiceAccountToken"] = false.into();
    assert!(fixture.create(declining).await.unwrap().value()["spec"]["volumes"].is_null());

    let mut manifest = pod_of("web", json!({}));
    manifest["spec"]["volumes"] = json!([{"name": "own", "emptyDir": {}}]);
    let stored = fixture.create(manifest).await.unwrap().value();
    let (spec, options) = (&stored["spec"], WriteOptions::default());
    assert_eq!(spec["containers"][0]["volumeMounts"][0]["name"], spec["volumes"][1]["name"]);
    let (mut dropped, mut moved, mut changed) = (stored.clone(), stored.clone(), stored.clone());
    dropped["spec"]["volumes"].as_array_mut().unwrap().pop();
    dropped["spec"]["containers"][0].as_object_mut().unwrap().remove("volumeMounts");
    moved["spec"]["volumes"].as_array_mut().unwrap().reverse();
    for update in [dropped, moved] {
        assert_eq!(fixture.registry.update(update, &options).await.unwrap().value(), stored);
    }
    changed["spec"]["volumes"][1]["projected"]["defaultMode"] = 0o600.into();
    assert!(fixture.registry.update(changed, &options).await.is_err());
}
