use std::sync::Arc;
use std::time::Duration;

use quorate_metrics::{Collect as _, Scrape};
use quorate_objects::{Typed as _, pod, storage};
use quorate_registry::{DeleteOptions, RegistryOptions, WriteOptions};
use quorate_store::{MemoryStore, RangeRequest};
use serde_json::json;

use super::*;
use crate::fixtures::{node, pod, with_claims};

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A store and its registry, with these nodes and their CPUs.
async fn cluster(nodes: &[(&str, &str)]) -> (Arc<MemoryStore>, Registry) {
    let store = MemoryStore::new();
    let registry =
        Registry::start(store.clone(), RegistryOptions::default(), CancellationToken::new());
    registry.wait_synced(WAIT_TIMEOUT).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    // A new PVC gets its default StorageClass from the cache, so wait for the class to appear.
    let classes = || registry.cache().list(&kinds::STORAGE_CLASS, None);
    until(&registry, "there is a storage class", || !classes().is_empty()).await;
    for (name, cpu) in nodes {
        create_node(&registry, name, cpu).await;
    }
    (store, registry)
}

/// A scheduler that runs in one term.
struct Leader {
    task: tokio::task::JoinHandle<()>,
    cancel: CancellationToken,
}

impl Leader {
    fn start(registry: &Registry, options: SchedulerOptions, term: u64) -> Self {
        Self::promote(Standby::new(registry.clone(), options), term)
    }

    fn promote(standby: Standby, term: u64) -> Self {
        let cancel = CancellationToken::new();
        Self { task: tokio::spawn(run(standby, term, cancel.clone())), cancel }
    }

    async fn stop(self) {
        self.cancel.cancel();
        self.task.await.unwrap();
    }
}

fn impatient() -> SchedulerOptions {
    SchedulerOptions { back_off_first: Duration::from_millis(10), ..Default::default() }
}

async fn create_node(registry: &Registry, name: &str, cpu: &str) {
    let value = node(name, cpu, "16Gi");
    registry.create(value.clone(), &WriteOptions::default()).await.unwrap();
    let written = registry.update_status(value, &WriteOptions::default()).await.unwrap();
    registry.cache().wait(written.revision, WAIT_TIMEOUT).await.unwrap();
}

/// Creates a pod and its PVC, of the same name.
async fn create_with_claim(registry: &Registry, name: &str, class: Option<&str>) {
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"namespace": "default", "name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": class,
                 "resources": {"requests": {"storage": "1Gi"}}},
    });
    create(registry, claim).await;
    create(registry, with_claims(name, &[name])).await;
}

async fn create_pod(registry: &Registry, name: &str, cpu: &str) {
    create(registry, pod(name, cpu, "1Mi")).await;
}

async fn until(registry: &Registry, what: &str, condition: impl Fn() -> bool) {
    let mut revision = registry.cache().subscribe();
    let wait = async {
        while !condition() {
            let _ = tokio::time::timeout(Duration::from_millis(50), revision.changed()).await;
        }
    };
    if tokio::time::timeout(WAIT_TIMEOUT, wait).await.is_err() {
        let kinds = [&kinds::POD, &kinds::PERSISTENT_VOLUME_CLAIM, &kinds::NODE];
        let objects = kinds.into_iter().flat_map(|kind| registry.cache().list(kind, None));
        let texts: Vec<_> = objects.map(|object| object.value().to_string()).collect();
        panic!("not reached: {what}; there is\n{}", texts.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn binds_pods_as_capacity_becomes_available() {
    let (store, registry) = cluster(&[("n1", "2")]).await;
    let leader = Leader::start(&registry, impatient(), 1);
    for n in 0..3 {
        create_pod(&registry, &format!("p{n}"), "1").await;
    }
    let bound = || registry.cache().pods_on("n1").len();
    let waiting = || {
        let mut pods = registry.cache().list(&kinds::POD, None);
        pods.retain(|p| p.field("spec.nodeName").is_none_or(str::is_empty));
        pods
    };
    let says_why = || {
        waiting().iter().any(|p| {
            let conditions = p.value()["status"]["conditions"].clone();
            conditions[0]["reason"] == json!("Unschedulable")
                && conditions[0]["message"] == json!("0/1 nodes are available: 1 Insufficient cpu.")
        })
    };
    until(&registry, "two are bound, one says why not", || bound() == 2 && says_why()).await;
    // Free up capacity by adding a node, then by deleting a pod.
    create_pod(&registry, "p3", "1").await;
    create_node(&registry, "n2", "1").await;
    until(&registry, "one more is bound", || waiting().len() == 1).await;
    let name = registry.cache().pods_on("n1")[0].name().to_owned();
    let now = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    registry.delete(&kinds::POD, "default", &name, &now).await.unwrap();
    until(&registry, "all are bound", || waiting().is_empty()).await;
    assert_eq!(bound(), 2);
    // After a term change, the scheduler exits and binds nothing more.
    store.set_term(2);
    for object in registry.cache().list(&kinds::POD, None) {
        registry.delete(&kinds::POD, "default", object.name(), &now).await.unwrap();
    }
    create_pod(&registry, "late", "1").await;
    tokio::time::timeout(WAIT_TIMEOUT, leader.task).await.unwrap().unwrap();
    assert_eq!(waiting().len(), 1);
}

fn pod_of(registry: &Registry, name: &str) -> Option<Arc<Pod>> {
    let object = registry.cache().get(&kinds::POD, "default", name)?;
    Some(object.typed::<Pod>().unwrap())
}

fn is_bound(registry: &Registry, name: &str) -> bool {
    pod_of(registry, name).is_some_and(|pod| pod::node_name(&pod).is_some())
}

async fn create(registry: &Registry, value: serde_json::Value) {
    registry.create(value, &WriteOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preemption_evicts_victim_and_is_explained() {
    let (store, registry) = cluster(&[("n1", "1")]).await;
    let options = impatient();
    let explainer = options.explainer.clone();
    let leader = Leader::start(&registry, options.clone(), 1);
    create_pod(&registry, "low", "1").await;
    until(&registry, "the first is bound", || is_bound(&registry, "low")).await;
    // A pod that is placed before it is stored gets its record only after the write.
    let recorded = async {
        while !explainer.explain("default", "low").await.is_ok_and(|e| e.decided_at.is_some()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, recorded).await.expect("the decision is recorded");
    let mut high = pod("high", "1", "1Mi");
    high["spec"]["priorityClassName"] = json!("system-cluster-critical");
    create(&registry, high).await;
    let leaving = || pod_of(&registry, "low").is_none_or(|pod| pod::is_deleting(&pod));
    until(&registry, "it is asked to leave", leaving).await;
    // The victim gets its grace period and a condition, and the preemptor is nominated to the node.
    let low = pod_of(&registry, "low").expect("it has a grace period");
    let mark = pod::condition(&low, "DisruptionTarget").expect("it is marked");
    assert_eq!(mark.reason.as_deref(), Some("PreemptionByScheduler"));
    let waiting = pod_of(&registry, "high").unwrap();
    let nominated = waiting.status.as_ref().and_then(|s| s.nominated_node_name.as_deref());
    assert_eq!(nominated, Some("n1"));
    // A third pod cannot take the freed capacity.
    let now = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    create_pod(&registry, "third", "1").await;
    registry.delete(&kinds::POD, "default", "low", &now).await.unwrap();
    until(&registry, "the important one is bound", || is_bound(&registry, "high")).await;
    assert!(!is_bound(&registry, "third"));

    let told = explainer.explain("default", "low").await.unwrap();
    let last = told.history.last().map(|h| h.what.clone());
    assert_eq!(last.as_deref(), Some("preempted by default/high on n1"));
    let told = explainer.explain("default", "high").await.unwrap();
    assert_eq!((told.decision.node(), told.decided_at.is_some()), (Some("n1"), true));
    let missing = explainer.explain("default", "nobody").await;
    assert_eq!(missing, Err(ExplainError::NotFound("nobody".into())));

    // A new leader has no record, so it re-evaluates the pod.
    leader.stop().await;
    assert_eq!(explainer.explain("default", "high").await, Err(ExplainError::NotRunning));
    store.set_term(2);
    let leader = Leader::start(&registry, options, 2);
    let told = loop {
        match explainer.explain("default", "high").await {
            Ok(told) => break told,
            Err(_) => tokio::task::yield_now().await,
        }
    };
    assert_eq!((told.decision.node(), told.decided_at, told.term), (Some("n1"), None, 2));
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eviction_reason_outlives_deleted_pod() {
    let (_, registry) = cluster(&[("n1", "4")]).await;
    let options = SchedulerOptions::default();
    let explainer = options.explainer.clone();
    let leader = Leader::start(&registry, options, 1);
    create_pod(&registry, "drained", "1").await;
    until(&registry, "it is bound", || is_bound(&registry, "drained")).await;
    let mut running = pod_of(&registry, "drained").unwrap().to_value().unwrap();
    running["status"]["phase"] = json!("Running");
    registry.update_status(running, &WriteOptions::default()).await.unwrap();
    let now = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    registry.evict("default", "drained", &now).await.unwrap();
    let last = async || {
        let told = explainer.explain("default", "drained").await.ok()?;
        told.history.last().map(|happening| happening.what.clone())
    };
    let told = async {
        while last().await.as_deref() != Some("evicted from n1: Eviction API: evicting") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, told).await.expect("it is told");
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pvc_gets_selected_node_before_binding() {
    let (_, registry) = cluster(&[("n1", "4")]).await;
    let leader = Leader::start(&registry, SchedulerOptions::default(), 1);
    create_with_claim(&registry, "db", None).await;
    until(&registry, "the pod is bound", || is_bound(&registry, "db")).await;
    let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
    let claim = registry.cache().get(kind, "default", "db").unwrap();
    let node = &claim.value()["metadata"]["annotations"][storage::SELECTED_NODE];
    assert_eq!(node, &json!("n1"));
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn static_pv_is_reserved_before_binding() {
    let (_, registry) = cluster(&[("n1", "4"), ("n2", "4")]).await;
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "disks"},
        "provisioner": storage::NO_PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer",
    });
    create(&registry, class).await;
    for host in ["n1", "n2"] {
        let here = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [host]});
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": host},
            "spec": {
                "storageClassName": "disks", "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "1Gi"}, "local": {"path": "/disk"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
            },
        });
        create(&registry, volume).await;
    }
    for name in ["a", "b"] {
        create_with_claim(&registry, name, Some("disks")).await;
    }
    let leader = Leader::start(&registry, SchedulerOptions::default(), 1);
    for name in ["a", "b"] {
        until(&registry, "the pod is bound", || is_bound(&registry, name)).await;
        let object = pod_of(&registry, name).unwrap();
        // Each node has one PV, named after it.
        let node = pod::node_name(&object).unwrap();
        let volume = registry.cache().get(&kinds::PERSISTENT_VOLUME, "", node).unwrap();
        assert_eq!(volume.value()["spec"]["claimRef"]["name"], json!(name));
    }
    leader.stop().await;
}

/// A standby's bound pod count, pending pod count, and allocated CPU per node.
fn known(standby: &Standby) -> (usize, usize, Vec<(String, i64)>) {
    let cluster = standby.cluster_cache.as_ref().expect("it has read everything");
    let nodes = cluster.snapshot.nodes().iter().filter(|node| node.exists);
    let mut nodes: Vec<_> =
        nodes.map(|node| (node.name.to_string(), node.allocated.cpu_millis)).collect();
    nodes.sort();
    (cluster.snapshot.pod_count(), cluster.queue.len(), nodes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incremental_standby_matches_fresh_list() {
    let (store, registry) = cluster(&[("n1", "2")]).await;
    let mut early = Standby::new(registry.clone(), SchedulerOptions::default());
    early.step().await.unwrap();
    assert_eq!(known(&early), (0, 0, vec![("n1".into(), 0)]));

    let leader = Leader::start(&registry, SchedulerOptions::default(), 1);
    for n in 0..4 {
        create_pod(&registry, &format!("p{n}"), "1").await;
    }
    create_node(&registry, "n2", "1").await;
    let bound = || registry.cache().pods_on("n1").len() + registry.cache().pods_on("n2").len();
    until(&registry, "three are bound", || bound() == 3).await;
    leader.stop().await;
    // Delete a pod and recreate it under the same name.
    let name = registry.cache().pods_on("n1")[0].name().to_owned();
    let now = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    registry.delete(&kinds::POD, "default", &name, &now).await.unwrap();
    create_pod(&registry, &name, "1").await;

    until(&registry, "two wait", || registry.cache().list(&kinds::POD, None).len() == bound() + 2)
        .await;
    early.step().await.unwrap();
    let mut late = Standby::new(registry.clone(), SchedulerOptions::default());
    late.step().await.unwrap();
    assert_eq!(known(&early), known(&late));
    let nodes = vec![("n1".into(), 1_000), ("n2".into(), 1_000)];
    assert_eq!(known(&early), (2, 2, nodes));

    // The standby takes over where the previous leader stopped.
    store.set_term(2);
    let leader = Leader::promote(early, 2);
    until(&registry, "three are bound again", || bound() == 3).await;
    leader.stop().await;
}

#[tokio::test]
async fn standby_tracks_set_and_cleared_nominations() {
    let (_, registry) = cluster(&[("n1", "1")]).await;
    let mut value = pod("high", "1", "1Mi");
    value["metadata"]["uid"].take();
    let pod = registry.create(value.clone(), &WriteOptions::default()).await.unwrap();
    registry.cache().wait(pod.revision, WAIT_TIMEOUT).await.unwrap();
    let mut cluster = ClusterCache::start(&registry, &SchedulerOptions::default()).await.unwrap();
    let kept = async |cluster: &mut ClusterCache, node: Option<&str>| {
        let mut value = value.clone();
        value["status"] = json!({"nominatedNodeName": node, "phase": "Pending"});
        let written = registry.update_status(value, &WriteOptions::default()).await.unwrap();
        registry.cache().wait(written.revision, WAIT_TIMEOUT).await.unwrap();
        cluster.catch_up().await.unwrap();
        cluster.snapshot.node("n1").unwrap().nominated.len()
    };
    assert_eq!(kept(&mut cluster, Some("n1")).await, 1);
    assert_eq!(kept(&mut cluster, Some("n1")).await, 1);
    assert_eq!(kept(&mut cluster, None).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_create_releases_assumed_capacity() {
    let (_, registry) = cluster(&[("n1", "3")]).await;
    let options = SchedulerOptions::default();
    let explainer = options.explainer.clone();
    let leader = Leader::start(&registry, options, 1);
    let with_name = |name: &str| pod(name, "1", "1Mi");
    let options = WriteOptions::default();
    // The scheduler is running once it answers explain requests.
    while explainer.explain("default", "a").await == Err(ExplainError::NotRunning) {
        tokio::task::yield_now().await;
    }
    let created = registry.create(with_name("a"), &options).await.unwrap();
    assert_eq!(created.field("spec.nodeName"), Some("n1"));
    for _ in 0..3 {
        // If a failed create kept its capacity, "b" would not fit.
        assert!(registry.create(with_name("a"), &options).await.is_err(), "there is one");
    }
    registry.create(with_name("b"), &options).await.unwrap();
    until(&registry, "there is room", || is_bound(&registry, "b")).await;
    let told = explainer.explain("default", "a").await.unwrap();
    assert_eq!(told.decision.node(), Some("n1"));
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_track_attempts_and_pending_pods() {
    let (_, registry) = cluster(&[("n1", "1")]).await;
    let options = SchedulerOptions::default();
    let metrics = options.metrics.clone();
    let has = |sample: &str| {
        let mut scrape = Scrape::default();
        metrics.write_metrics(&mut scrape);
        scrape.finish().lines().any(|line| line == sample)
    };
    let attempts = |result: &str, count: u32| {
        let labels = format!(r#"profile="default-scheduler",result="{result}""#);
        has(&format!("scheduler_schedule_attempts_total{{{labels}}} {count}"))
    };
    let leader = Leader::start(&registry, options, 1);
    create_pod(&registry, "fits", "1").await;
    until(&registry, "one attempt succeeded", || attempts("scheduled", 1)).await;
    create_pod(&registry, "too-large", "2").await;
    let pending = || has(r#"scheduler_pending_pods{queue="unschedulable"} 1"#);
    until(&registry, "one pod is pending", pending).await;
    assert!(!attempts("unschedulable", 0));
    leader.stop().await;
    assert!(has(r#"scheduler_pending_pods{queue="unschedulable"} 0"#));
    assert!(attempts("scheduled", 1));
}

#[tokio::test]
async fn relist_revokes_followers_placements() {
    // The second term belongs to another leader.
    for (is_behind, term, revocations) in [(false, 1, 0), (true, 1, 1), (true, 2, 0)] {
        let store = MemoryStore::new();
        let short = RegistryOptions { watch_ring: 1, ..RegistryOptions::default() };
        let registry = Registry::start(store.clone(), short, CancellationToken::new());
        registry.wait_synced(WAIT_TIMEOUT).await.unwrap();
        let options = SchedulerOptions::default();
        let explainer = options.explainer.clone();
        let mut standby = Standby::new(registry.clone(), options);
        standby.step().await.unwrap();
        if is_behind {
            create_node(&registry, "n1", "1").await;
            create_node(&registry, "n2", "1").await;
        }
        store.set_term(term);
        let leader = Leader::promote(standby, 1);
        let is_scheduling = async {
            while explainer.explain("default", "a").await == Err(ExplainError::NotRunning) {
                if leader.task.is_finished() {
                    return false;
                }
                tokio::task::yield_now().await;
            }
            true
        };
        assert_eq!(tokio::time::timeout(WAIT_TIMEOUT, is_scheduling).await.unwrap(), term == 1);
        let guard = store.machine().range(&RangeRequest::key("\0quorate/placements")).unwrap();
        assert_eq!(guard.kvs.first().map_or(0, |found| found.version), revocations);
        leader.stop().await;
    }
}

#[tokio::test]
async fn stopped_scheduler_binds_nothing() {
    let ((_, registry), stop) = (cluster(&[]).await, CancellationToken::new());
    create_pod(&registry, "a", "1").await;
    create_node(&registry, "n1", "1").await;
    let mut standby = Standby::new(registry.clone(), SchedulerOptions::default());
    standby.step().await.unwrap();
    standby.step().await.unwrap();
    tokio::task::yield_now().await;
    let runtime = tokio::runtime::Handle::current().metrics();
    let tasks = runtime.num_alive_tasks();
    let mut running = Box::pin(run(standby, 1, stop.clone()));
    // On one thread, this spawns the commit but cannot run it.
    assert!(futures::FutureExt::now_or_never(&mut running).is_none());
    assert!(runtime.num_alive_tasks() > tasks);
    stop.cancel();
    running.await;
    Box::pin(registry.settle_writes(1)).await.unwrap();
    create_node(&registry, "n2", "1").await;
    assert!(!is_bound(&registry, "a"));
}
