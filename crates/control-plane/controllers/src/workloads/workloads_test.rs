//! Integration tests of the workload controllers: run the full controller manager against a fake
//! in-memory cluster.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::{kinds, pod};
use quorate_registry::{Object, Propagation};
use serde_json::{Value, json};

use crate::fake::{self, Cluster, daemon_set, image, job, stateful_set};
use crate::{ControllerManager, LeaderOptions};

fn ready_names(cluster: &Cluster) -> Vec<String> {
    let active = cluster.active();
    let ready = active.iter().filter(|object| pod::is_ready(object));
    ready.filter_map(|object| object.metadata.name.clone()).collect()
}

/// Two nodes, whose terminating pods are force-deleted as soon as they are unreachable.
async fn force_deleting() -> (Cluster, ControllerManager) {
    let cluster = Cluster::new(2).await;
    let force_delete_after = std::time::Duration::ZERO;
    let leader = cluster.lead_with(LeaderOptions { force_delete_after, ..fake::options() });
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stateful_set_creates_updates_and_rolls_back() {
    let (cluster, leader) = Cluster::running(2).await;
    cluster.create(stateful_set("db", 3, "a")).await;
    cluster.until("three", |c| ready_names(c) == ["db-0", "db-1", "db-2"]).await;
    assert_eq!(cluster.list(&kinds::PERSISTENT_VOLUME_CLAIM).len(), 3);
    let all = |c: &Cluster, wanted: &str| {
        let status = c.get(&kinds::STATEFUL_SET, "db").unwrap()["status"].clone();
        c.ready() == 3
            && c.active().iter().all(|object| image(object) == wanted)
            && status["currentRevision"] == status["updateRevision"]
            && status["readyReplicas"] == json!(3)
    };
    cluster.set_image(&kinds::STATEFUL_SET, "db", "b").await;
    cluster.until("all are b", |c| all(c, "b")).await;
    assert_eq!(cluster.list(&kinds::CONTROLLER_REVISION).len(), 2);
    cluster.set_image(&kinds::STATEFUL_SET, "db", "a").await;
    cluster.until("all are a again", |c| all(c, "a")).await;
    let revisions = cluster.list(&kinds::CONTROLLER_REVISION);
    assert_eq!(revisions.len(), 2, "a template that comes back keeps its revision");
    let numbers: HashSet<_> = revisions.iter().filter_map(|r| r["revision"].as_i64()).collect();
    assert_eq!(numbers, HashSet::from([2, 3]));
    cluster.change(&kinds::STATEFUL_SET, "db", |value| value["spec"]["replicas"] = json!(1)).await;
    cluster.until("one", |c| ready_names(c) == ["db-0"]).await;
    assert_eq!(cluster.list(&kinds::PERSISTENT_VOLUME_CLAIM).len(), 3, "claims stay");
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slots_survive_rollouts_and_scaling() {
    let (cluster, leader) = Cluster::running(2).await;
    let mut web = fake::deployment("web", 4, "a");
    web["spec"]["template"]["metadata"]["annotations"] = json!({"quorate.dev/slot": "1"});
    cluster.create(web).await;
    let has = |c: &Cluster, wanted: &str, expected: &[u32]| {
        let pods = c.active();
        let slot = |one: &Pod| quorate_objects::pod_extensions::slot(&one.metadata).unwrap();
        let mut slots: Vec<u32> = pods.iter().map(|one| slot(one)).collect();
        slots.sort_unstable();
        slots == expected && pods.iter().all(|one| image(one) == wanted && pod::is_ready(one))
    };
    cluster.until("four slots", |c| has(c, "a", &[1, 2, 3, 4])).await;
    cluster.set_image(&kinds::DEPLOYMENT, "web", "b").await;
    cluster.until("the same slots", |c| has(c, "b", &[1, 2, 3, 4])).await;
    cluster.scale("web", 2).await;
    cluster.until("the lowest slots", |c| has(c, "b", &[1, 2])).await;
    leader.stop().await.unwrap();
}

/// Go clients reformat quantities when they write an object back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equivalent_quantity_triggers_no_rollout() {
    let (cluster, leader) = Cluster::running(2).await;
    let resize = |owner: &mut Value, size: &str| {
        let volume = json!({"name": "tmp", "emptyDir": {"sizeLimit": size}});
        owner["spec"]["template"]["spec"]["volumes"] = json!([volume]);
    };
    for mut owner in [fake::deployment("web", 1, "a"), daemon_set("log", "a")] {
        resize(&mut owner, "1024Mi");
        cluster.create(owner).await;
    }
    cluster.until("all run", |c| c.ready() == 3).await;
    for (kind, name) in [(&kinds::DEPLOYMENT, "web"), (&kinds::DAEMON_SET, "log")] {
        cluster.change(kind, name, |owner| resize(owner, "1073741824")).await;
        let status = |c: &Cluster| c.get(kind, name).unwrap()["status"].clone();
        cluster.until("it is seen", |c| status(c)["observedGeneration"] == json!(2)).await;
    }
    assert_eq!(cluster.list(&kinds::REPLICA_SET).len(), 1);
    assert_eq!(cluster.list(&kinds::CONTROLLER_REVISION).len(), 1);
    leader.stop().await.unwrap();
}

/// `whenScaled` applies to the PVCs of scaled-down pods, not to unused PVCs with a matching name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scale_down_deletes_only_removed_pods_pvcs() {
    let (cluster, leader) = Cluster::running(2).await;
    let mut db = stateful_set("db", 2, "a");
    db["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": "Delete"});
    let by_hand = db["spec"]["volumeClaimTemplates"][0].clone();
    cluster.add(&kinds::PERSISTENT_VOLUME_CLAIM, "data-db-3", by_hand).await;
    cluster.create(db).await;
    let claims = |c: &Cluster| -> Vec<String> {
        let all = c.registry.cache().list(&kinds::PERSISTENT_VOLUME_CLAIM, Some("default"));
        all.iter().filter(|one| !one.is_deleting()).map(|one| one.name().to_owned()).collect()
    };
    let find = |c: &Cluster, kind, name: &str| c.registry.cache().get(kind, "default", name);
    let scale = |replicas: i32| {
        cluster.change(&kinds::STATEFUL_SET, "db", move |set| {
            set["spec"]["replicas"] = json!(replicas);
        })
    };
    cluster.until("two", |c| ready_names(c) == ["db-0", "db-1"]).await;
    assert_eq!(claims(&cluster), ["data-db-0", "data-db-1", "data-db-3"]);

    // Scaled up again while the pod is terminating: the PVC stays, and the next pod uses it.
    let claim = || find(&cluster, &kinds::PERSISTENT_VOLUME_CLAIM, "data-db-1").unwrap();
    let (pod, before) = (find(&cluster, &kinds::POD, "db-1").unwrap(), claim());
    let hold = |list: Value| {
        cluster.change(&kinds::POD, "db-1", move |pod| pod["metadata"]["finalizers"] = list.clone())
    };
    hold(json!(["example.com/hold"])).await;
    scale(1).await;
    let goes = |c: &Cluster| find(c, &kinds::POD, "db-1").is_some_and(|pod| pod.is_deleting());
    let follows = |c: &Cluster| goes(c) && owners(&claim()) == [pod.uid()];
    cluster.until("the pod stops, and the claim is its", follows).await;
    scale(2).await;
    cluster.until("the claim is wanted again", |_| owners(&claim()).is_empty()).await;
    hold(json!([])).await;
    let new = |c: &Cluster| find(c, &kinds::POD, "db-1").is_some_and(|new| new.uid() != pod.uid());
    cluster.until("a new pod", |c| new(c) && ready_names(c) == ["db-0", "db-1"]).await;
    assert_eq!((claim().uid(), claim().is_deleting()), (before.uid(), false));

    scale(1).await;
    let gone = |c: &Cluster| find(c, &kinds::PERSISTENT_VOLUME_CLAIM, "data-db-1").is_none();
    cluster.until("the claim is gone", gone).await;
    assert_eq!(claims(&cluster), ["data-db-0", "data-db-3"]);
    leader.stop().await.unwrap();
}

/// The uids of an object's owners.
fn owners(object: &Object) -> Vec<&str> {
    object.meta.owner_references.iter().flatten().map(|owner| owner.uid.as_str()).collect()
}

/// A pod on an unreachable node may still run, so it holds its name until the node recovers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stateful_set_never_duplicates_pod_identity() {
    let (cluster, leader) = force_deleting().await;
    // No PVCs, because they would pin the pods to their nodes.
    let mut db = stateful_set("db", 2, "a");
    db["spec"]["volumeClaimTemplates"].take();
    cluster.create(evicted_at_once(db)).await;
    cluster.until("two", |c| ready_names(c).len() == 2).await;
    let find = |c: &Cluster| c.registry.cache().get(&kinds::POD, "default", "db-0");
    let before = find(&cluster).unwrap();
    let node = before.field("spec.nodeName").unwrap().to_owned();
    cluster.silence(&[&node], true);
    cluster.until("it is being deleted", |c| find(c).unwrap().is_deleting()).await;
    // Meanwhile, a Deployment's pods, which have no fixed names, start on the other node.
    cluster.create(fake::deployment("web", 2, "a")).await;
    let web = |c: &Cluster| ready_names(c).iter().filter(|name| name.starts_with("web")).count();
    cluster.until("others run", |c| web(c) == 2).await;
    assert_eq!(find(&cluster).unwrap().uid(), before.uid(), "the name is still held");
    cluster.silence(&[&node], false);
    let new = |c: &Cluster| find(c).is_some_and(|object| object.uid() != before.uid());
    cluster.until("a new one", |c| new(c) && ready_names(c).contains(&"db-0".into())).await;
    // The out-of-service taint confirms that nothing runs on the node, which frees the name.
    let object = find(&cluster).unwrap();
    let node = object.field("spec.nodeName").unwrap().to_owned();
    cluster.silence(&[&node], true);
    cluster.until("it is being deleted", |c| find(c).is_none_or(|p| p.is_deleting())).await;
    let taint = json!({"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"});
    let add = |node: &mut Value| {
        let present = node["spec"]["taints"].as_array().into_iter().flatten();
        node["spec"]["taints"] = present.chain([&taint]).cloned().collect();
    };
    cluster.change(&kinds::NODE, &node, add).await;
    let other = |c: &Cluster| find(c).is_some_and(|new| new.uid() != object.uid());
    cluster.until("it has moved", |c| other(c) && ready_names(c).contains(&"db-0".into())).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn daemon_set_covers_existing_and_new_nodes() {
    let (cluster, leader) = Cluster::running(3).await;
    cluster.create(daemon_set("log", "a")).await;
    let nodes = |c: &Cluster| -> HashSet<String> {
        let active = c.active();
        let ready = active.iter().filter(|object| pod::is_ready(object));
        ready.filter_map(|object| pod::node_name(object).map(str::to_owned)).collect()
    };
    cluster.until("three", |c| nodes(c).len() == 3 && c.active().len() == 3).await;
    cluster.add_node("n4").await;
    cluster.until("four", |c| nodes(c).len() == 4).await;
    cluster.set_image(&kinds::DAEMON_SET, "log", "b").await;
    let are_b = |c: &Cluster| c.active().iter().all(|object| image(object) == "b");
    cluster.until("all are b", |c| nodes(c).len() == 4 && are_b(c)).await;
    // A DaemonSet pod is neither evicted nor replaced when its node is unreachable.
    let before: HashSet<_> = cluster.active().iter().map(|p| p.metadata.uid.clone()).collect();
    cluster.silence(&["n4"], true);
    let lost = |c: &Cluster| c.condition(&kinds::NODE, "n4", "Ready")["status"] == "Unknown";
    cluster.until("n4 is lost", lost).await;
    cluster.settle().await;
    let after: HashSet<_> = cluster.active().iter().map(|p| p.metadata.uid.clone()).collect();
    assert_eq!(before, after);
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_complete_fail_and_expire() {
    let (cluster, leader) = Cluster::running(2).await;
    let ended = |c: &Cluster, name, how| c.condition(&kinds::JOB, name, how)["status"] == "True";
    let spec = json!({"completions": 4, "parallelism": 2, "completionMode": "Indexed"});
    cluster.create(job("sum", "exits:0", &spec)).await;
    cluster.until("it is complete", |c| ended(c, "sum", "Complete")).await;
    let settled = |c: &Cluster| {
        let pods = c.list(&kinds::POD);
        pods.len() == 4
            && pods.iter().all(|p| p["metadata"]["finalizers"].as_array().is_none_or(Vec::is_empty))
    };
    cluster.until("all pods are let go", settled).await;
    let status = cluster.get(&kinds::JOB, "sum").unwrap()["status"].clone();
    assert_eq!((&status["succeeded"], &status["completedIndexes"]), (&json!(4), &json!("0-3")));
    cluster.create(job("bad", "exits:3", &json!({"backoffLimit": 2}))).await;
    cluster.until("it has failed", |c| ended(c, "bad", "Failed")).await;
    let counted = |c: &Cluster| c.get(&kinds::JOB, "bad").unwrap()["status"]["failed"] == json!(3);
    cluster.until("three failures are counted", counted).await;
    // Background deletion removes the pods despite the tracking finalizer.
    for name in ["sum", "bad"] {
        cluster.remove(&kinds::JOB, name).await;
    }
    cluster.until("nothing is left", |c| c.list(&kinds::POD).is_empty()).await;
    cluster.create(job("brief", "exits:0", &json!({"ttlSecondsAfterFinished": 0}))).await;
    cluster.until("it removes itself", |c| c.list(&kinds::JOB).is_empty()).await;
    leader.stop().await.unwrap();
}

/// By default, the pods of a Job or a StatefulSet stay on an unreachable node for minutes.
fn evicted_at_once(mut workload: Value) -> Value {
    workload["spec"]["template"]["spec"]["tolerations"] = json!([{
        "key": "node.kubernetes.io/unreachable", "operator": "Exists",
        "effect": "NoExecute", "tolerationSeconds": 0,
    }]);
    workload
}

/// The pod failure policy can ignore the eviction through the DisruptionTarget condition.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failure_policy_ignores_node_loss() {
    let (cluster, leader) = force_deleting().await;
    let rule = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]});
    let spec = json!({"backoffLimit": 0, "podFailurePolicy": {"rules": [rule]}});
    cluster.create(evicted_at_once(job("sum", "runs", &spec))).await;
    cluster.until("it runs", |c| c.ready() == 1).await;
    let before = cluster.active().remove(0);
    cluster.silence(&[pod::node_name(&before).unwrap()], true);
    let new = |c: &Cluster| {
        let active = c.active();
        active.iter().any(|new| pod::is_ready(new) && new.metadata.uid != before.metadata.uid)
    };
    cluster.until("another pod runs", new).await;
    assert_eq!(cluster.get(&kinds::JOB, "sum").unwrap()["status"]["failed"], json!(0));
    leader.stop().await.unwrap();
}

/// The tracking finalizer is removed from a pod without a Job, however it lost its owner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removes_tracking_finalizer_without_job() {
    let cluster = Cluster::new(1).await;
    let mut left = fake::bare_pod("left", "runs");
    left["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
    cluster.create(left.clone()).await;
    cluster.remove(&kinds::POD, "left").await;
    assert!(cluster.get(&kinds::POD, "left").is_some(), "its finalizer holds it");
    let leader = cluster.lead();
    cluster.until("the node is ready", |c| c.all_nodes_are("True")).await;
    cluster.until("it is gone", |c| c.get(&kinds::POD, "left").is_none()).await;
    // A pod of an earlier Job with the same name, created while the controllers are running.
    left["metadata"]["ownerReferences"] = json!([{"apiVersion": "batch/v1", "kind": "Job",
        "name": "sum", "uid": "another", "controller": true}]);
    cluster.create(job("sum", "runs", &json!({}))).await;
    cluster.create(left).await;
    let free = |c: &Cluster| {
        let pod = c.registry.cache().get(&kinds::POD, "default", "left");
        pod.is_none_or(|pod| pod.meta.finalizers.iter().flatten().next().is_none())
    };
    cluster.until("it is let go", free).await;
    leader.stop().await.unwrap();
}

/// When the node of a Job's pod dies, the pod counts as failed and is replaced on another node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_survives_node_failure() {
    let (cluster, leader) = Cluster::running(2).await;
    cluster.create(evicted_at_once(job("long", "runs", &json!({})))).await;
    cluster.until("it runs", |c| c.ready() == 1).await;
    let node = pod::node_name(&cluster.active()[0]).unwrap().to_owned();
    cluster.silence(&[&node], true);
    let has_moved = |pod: &Pod| pod::node_name(pod).is_some_and(|at| at != node);
    cluster
        .until("it runs elsewhere", |c| matches!(&c.active()[..], [pod] if has_moved(pod)))
        .await;
    let failed = |c: &Cluster| c.get(&kinds::JOB, "long").unwrap()["status"]["failed"] == json!(1);
    cluster.until("the lost one is counted", failed).await;
    cluster.change(&kinds::JOB, "long", |value| value["spec"]["suspend"] = json!(true)).await;
    cluster.until("it is suspended", |c| c.active().is_empty()).await;
    leader.stop().await.unwrap();
}

/// The Deployment has the ReplicaFailure condition until the quota allows its pods.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deployment_reports_quota_rejection() {
    let (cluster, leader) = Cluster::running(2).await;
    cluster.add(&kinds::RESOURCE_QUOTA, "few", json!({"spec": {"hard": {"pods": "2"}}})).await;
    cluster.create(fake::deployment("web", 4, "a")).await;
    let failure = |c: &Cluster| c.condition(&kinds::DEPLOYMENT, "web", "ReplicaFailure");
    cluster.until("it says so", |c| failure(c).is_object() && c.ready() == 2).await;
    let said = failure(&cluster);
    assert_eq!((&said["status"], &said["reason"]), (&json!("True"), &json!("FailedCreate")));
    assert!(said["message"].as_str().unwrap().contains("exceeded quota"), "{said}");
    cluster.change(&kinds::RESOURCE_QUOTA, "few", |q| q["spec"]["hard"]["pods"] = json!("9")).await;
    cluster.until("it is over", |c| failure(c).is_null() && c.ready() == 4).await;
    leader.stop().await.unwrap();
}

/// Once the success policy is met, the remaining pods are stopped and the Job completes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn success_policy_completes_job() {
    let (cluster, leader) = Cluster::running(2).await;
    let spec = json!({"completions": 3, "parallelism": 3, "completionMode": "Indexed",
        "successPolicy": {"rules": [{"succeededIndexes": "1"}]}});
    cluster.create(job("fast", "runs", &spec)).await;
    cluster.until("three run", |c| c.ready() == 3).await;
    let leading = cluster.active().into_iter().find(|object| {
        let labels = object.metadata.labels.as_ref().unwrap();
        labels[quorate_objects::job::COMPLETION_INDEX] == "1"
    });
    let name = leading.unwrap().metadata.name.clone().unwrap();
    cluster.set_status(&kinds::POD, &name, "phase", json!("Succeeded")).await;
    for type_ in ["SuccessCriteriaMet", "Complete"] {
        let reason = |c: &Cluster| c.condition(&kinds::JOB, "fast", type_)["reason"].take();
        cluster.until(type_, |c| reason(c) == "SuccessPolicy").await;
    }
    assert!(cluster.status(&kinds::JOB, "fast")["conditions"][2].is_null());
    assert!(cluster.active().is_empty(), "nothing runs any more");
    leader.stop().await.unwrap();
}

/// Version 0.1 accepted any replica count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_stored_workloads_get_no_pods() {
    use quorate_store::{Store as _, TxnRequest};
    let cluster = Cluster::new(1).await;
    let workloads = [
        (fake::deployment("web", 1, "a"), "replicas"),
        (fake::replica_set("set", 1), "replicas"),
        (stateful_set("db", 1, "a"), "replicas"),
        (job("work", "a", &json!({"parallelism": 1})), "parallelism"),
    ];
    let mut stored = Vec::new();
    for (value, field) in workloads {
        let object = cluster.create(value).await;
        let mut value = object.value();
        value["spec"][field] = json!(2_000_000_000);
        value["metadata"].as_object_mut().unwrap().remove("resourceVersion");
        let put = TxnRequest::put(object.key().store_key(), value.to_string());
        let revision = cluster.store.txn(put).await.unwrap().revision;
        cluster.registry.cache().wait(revision, fake::WAIT_TIMEOUT).await.unwrap();
        stored.push((object, field));
    }
    let leader = cluster.lead();
    cluster.until("the node is ready", |c| c.all_nodes_are("True")).await;
    for (object, _) in &stored {
        let explains = |event: &Value| {
            event["involvedObject"]["name"] == object.name()
                && event["message"].as_str().is_some_and(|text| text.contains(" 100000;"))
        };
        cluster.until(object.name(), |c| c.list(&kinds::EVENT).iter().any(explains)).await;
    }
    assert_eq!(cluster.list(&kinds::POD).len(), 0);
    for (object, field) in &stored {
        cluster.change(object.kind, object.name(), |value| value["spec"][field] = json!(1)).await;
    }
    cluster.until("one pod each", |c| c.active().len() == 4).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_adopts_and_releases_pods() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.create(job("sum", "a", &json!({}))).await;
    cluster.until("it runs", |c| c.ready() == 1).await;
    let name = ready_names(&cluster).remove(0);
    // The numbers of the pod's owners and finalizers.
    let ties = |c: &Cluster| {
        let object = c.get(&kinds::POD, &name).unwrap();
        ["ownerReferences", "finalizers"]
            .map(|field| object["metadata"][field].as_array().map_or(0, Vec::len))
    };
    let orphan = |value: &mut Value| {
        value["metadata"]["ownerReferences"] = json!([]);
        value["metadata"]["finalizers"] = json!([]);
    };
    cluster.change(&kinds::POD, &name, orphan).await;
    cluster.until("it is adopted and tracked", |c| ties(c) == [1, 1]).await;
    cluster.change(&kinds::POD, &name, |value| value["metadata"]["labels"] = json!({})).await;
    cluster.until("it is released and replaced", |c| ties(c) == [0, 0] && c.ready() == 2).await;
    leader.stop().await.unwrap();
}

/// The deleted pod would keep its finalizer until it has a replacement, which cannot be created.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_pod_does_not_block_namespace_deletion() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.add(&kinds::NAMESPACE, "n", json!({})).await;
    let spec = json!({"completions": 1, "completionMode": "Indexed", "backoffLimitPerIndex": 3});
    let mut indexed = job("sum", "a", &spec);
    indexed["metadata"]["namespace"] = json!("n");
    cluster.create(indexed).await;
    cluster.until("it runs", |c| c.ready() == 1).await;
    cluster.remove(&kinds::NAMESPACE, "n").await;
    cluster.until("it is gone", |c| c.get(&kinds::NAMESPACE, "n").is_none()).await;
    leader.stop().await.unwrap();
}

/// The Job's own controller may have run in the namespace, and would never release the pod.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn external_job_does_not_block_namespace_deletion() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.add(&kinds::NAMESPACE, "n", json!({})).await;
    let mut external = job("sum", "a", &json!({"managedBy": "example.com/queue"}));
    external["metadata"]["namespace"] = json!("n");
    let external = cluster.create(external).await;
    let owner = json!({
        "apiVersion": "batch/v1", "kind": "Job", "name": "sum", "uid": external.uid(),
        "controller": true,
    });
    let template = external.value()["spec"]["template"].clone();
    let tracked = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": "sum-0", "namespace": "n", "labels": template["metadata"]["labels"],
            "ownerReferences": [owner], "finalizers": ["batch.kubernetes.io/job-tracking"],
        },
        "spec": template["spec"],
    });
    cluster.create(tracked).await;
    cluster.until("it runs", |c| c.ready() == 1).await;
    cluster.remove(&kinds::NAMESPACE, "n").await;
    cluster.until("it is gone", |c| c.get(&kinds::NAMESPACE, "n").is_none()).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_stateful_set_keeps_orphaned_pods() {
    let (cluster, leader) = Cluster::running(1).await;
    let kind = &kinds::STATEFUL_SET;
    let updated = |c: &Cluster| {
        let status = c.get(kind, "db").unwrap()["status"].clone();
        status["updatedReplicas"] == 1 && status["readyReplicas"] == 1
    };
    let uid = |c: &Cluster| c.get(&kinds::POD, "db-0").unwrap()["metadata"]["uid"].clone();
    cluster.create(stateful_set("db", 1, "a")).await;
    cluster.until("it runs", updated).await;
    let before = uid(&cluster);
    cluster.delete_with(kind, "db", Propagation::Orphan).await;
    cluster.until("the set is gone", |c| c.get(kind, "db").is_none()).await;
    cluster.create(stateful_set("db", 1, "a")).await;
    cluster.until("the pod is its own", updated).await;
    assert_eq!(uid(&cluster), before);
    assert_eq!(cluster.list(&kinds::CONTROLLER_REVISION).len(), 1);
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn daemon_set_continues_a_history_that_users_edited() {
    let (cluster, leader) = Cluster::running(0).await;
    let kind = &kinds::CONTROLLER_REVISION;
    let numbers = |c: &Cluster| {
        let all = c.list(kind);
        let mut numbers: Vec<i64> = all.iter().filter_map(|one| one["revision"].as_i64()).collect();
        numbers.sort_unstable();
        numbers
    };
    cluster.create(daemon_set("log", "a")).await;
    cluster.until("the first revision", |c| numbers(c) == [1]).await;
    let first = cluster.list(kind).remove(0);
    let meta = &first["metadata"];
    let metadata = json!({"labels": meta["labels"], "ownerReferences": meta["ownerReferences"]});
    let copy = json!({"metadata": metadata, "data": first["data"], "revision": 2});
    cluster.add(kind, "log-copy", copy).await;
    cluster.remove(kind, meta["name"].as_str().unwrap()).await;
    let update = |value: &mut Value| {
        value["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = json!(1);
    };
    cluster.change(&kinds::DAEMON_SET, "log", update).await;
    cluster.until("the third revision", |c| numbers(c) == [2, 3]).await;
    leader.stop().await.unwrap();
}
