use std::collections::{HashMap, HashSet};

use proptest::prelude::*;
use quorate_objects::net::Ipv4Net;
use quorate_objects::{kinds, pod};
use quorate_registry::{Object, Propagation};
use quorate_store::Store as _;
use serde_json::{Value, json};

use super::*;
use crate::fake::{Cluster, WAIT_TIMEOUT, deployment, image, options};
use crate::workloads::deployment::TEST_REVISION;

fn on_node(cluster: &Cluster, node: &str) -> usize {
    cluster.active().iter().filter(|p| pod::node_name(p) == Some(node)).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deployment_runs_and_scales() {
    let (cluster, leader) = Cluster::running(2).await;
    cluster.create(deployment("web", 4, "a")).await;
    cluster.until("four pods are ready", |c| c.ready() == 4).await;
    assert_eq!(on_node(&cluster, "n1"), 2, "they are spread");
    cluster.scale("web", 1).await;
    cluster.until("one is left", |c| c.list(&kinds::POD).len() == 1).await;
    let is_one = |status: Value| status["availableReplicas"] == 1 && status["replicas"] == 1;
    cluster.until("the status says so", |c| is_one(c.status(&kinds::DEPLOYMENT, "web"))).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollout_respects_surge_and_unavailable_limits() {
    let (cluster, leader) = Cluster::running(3).await;
    let mut web = deployment("web", 4, "a");
    web["spec"]["strategy"] = json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}});
    cluster.create(web).await;
    cluster.until("it is ready", |c| c.ready() == 4).await;
    let (registry, all) = (&cluster.registry, Selector::everything());
    let mut watcher =
        registry.watch(Some(&kinds::POD), None, all, registry.cache().revision()).unwrap();
    let mut pods: HashMap<_, _> =
        cluster.active().into_iter().map(|p| (p.metadata.name.clone(), p)).collect();
    cluster.set_image(&kinds::DEPLOYMENT, "web", "b").await;
    let observe = async {
        // Check every intermediate state of the store.
        loop {
            let event = watcher.next().await.unwrap();
            let Some(object) = event.object else { continue };
            let object = object.typed::<k8s_openapi::api::core::v1::Pod>().unwrap();
            let name = object.metadata.name.clone();
            if event.kind == quorate_registry::EventKind::Deleted {
                pods.remove(&name);
            } else {
                pods.insert(name, object);
            }
            let active: Vec<_> = pods.values().filter(|p| pod::is_active(p)).collect();
            let ready = active.iter().filter(|p| pod::is_ready(p)).count();
            assert!(active.len() <= 5, "maxSurge: {} pods", active.len());
            assert!(ready >= 3, "maxUnavailable: {ready} pods are ready");
            if ready == 4 && active.iter().all(|p| image(p) == "b") {
                return;
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, observe).await.unwrap();
    let revision = || {
        cluster.get(&kinds::DEPLOYMENT, "web").unwrap()["metadata"]["annotations"][TEST_REVISION]
            .clone()
    };
    assert_eq!(revision(), "2");
    // Rolling back to the old template reuses its ReplicaSet.
    cluster.set_image(&kinds::DEPLOYMENT, "web", "a").await;
    let is_back = |c: &Cluster| c.ready() == 4 && c.active().iter().all(|p| image(p) == "a");
    cluster.until("it is rolled back", is_back).await;
    assert_eq!(revision(), "3");
    assert_eq!(cluster.registry.cache().list(&kinds::REPLICA_SET, None).len(), 2);
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_rollout_stalls_within_limits() {
    let (cluster, leader) = Cluster::running(2).await;
    cluster.broken.lock().insert("bad".into());
    cluster.create(deployment("web", 4, "good")).await;
    cluster.until("it is ready", |c| c.ready() == 4).await;
    cluster.set_image(&kinds::DEPLOYMENT, "web", "bad").await;
    // 25% of 4 replicas: one surge pod and one unavailable pod.
    cluster.until("two of the new ones exist", |c| c.active().len() == 5 && c.ready() == 3).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaces_pods_of_dead_node_until_recovery() {
    let (cluster, leader) = Cluster::running(2).await;
    cluster.create(deployment("web", 4, "a")).await;
    cluster.until("it is ready", |c| c.ready() == 4 && on_node(c, "n2") == 2).await;
    cluster.silence(&["n2"], true);
    cluster.until("all run on n1", |c| on_node(c, "n1") == 4 && c.ready() == 4).await;
    let deleting = cluster.registry.cache().pods_on("n2");
    assert_eq!(deleting.len(), 2, "the objects stay until the agent has its say");
    cluster.silence(&["n2"], false);
    cluster.until("the old ones are gone", |c| c.registry.cache().pods_on("n2").is_empty()).await;
    let is_usable = |c: &Cluster| {
        c.get(&kinds::NODE, "n2").unwrap()["spec"]["taints"][0].is_null()
            && c.condition(&kinds::NODE, "n2", "Ready")["status"] == "True"
    };
    cluster.until("n2 is ready and has no taints", is_usable).await;
    leader.stop().await.unwrap();
}

/// Otherwise the scheduler would bind pending pods to the dead node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_node_stays_unreachable_after_leader_change() {
    // Four nodes, because losing two of three would count as a mass outage.
    let (cluster, old) = Cluster::running(4).await;
    let find = |c: &Cluster, name: &str| c.registry.cache().get(&kinds::NODE, "", name).unwrap();
    let is_lost = |c: &Cluster, name: &str| c.registry.cache().lost_nodes().contains(name);
    cluster.silence(&["n2"], true);
    cluster.until("n2 is lost", |c| is_lost(c, "n2")).await;
    old.stop().await.unwrap();
    cluster.settle().await;
    let before = find(&cluster, "n2").revision;
    cluster.store.set_term(cluster.term() + 1);
    let new = cluster.lead();
    // Once n3 is marked unreachable, the new leader's initial grace period has ended.
    cluster.silence(&["n3"], true);
    cluster.until("n3 is lost", |c| is_lost(c, "n3")).await;
    assert_eq!(find(&cluster, "n2").revision, before, "nobody has called it anything else");
    cluster.silence(&["n2", "n3"], false);
    cluster.until("n2 is back", |c| !is_lost(c, "n2")).await;
    new.stop().await.unwrap();
}

/// Pods that tolerate the unreachable taint stay on the node, but PDBs and rollouts count them as
/// unavailable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_on_unreachable_node_are_unavailable() {
    let (cluster, leader) = Cluster::running(2).await;
    let mut web = deployment("web", 4, "a");
    web["spec"]["template"]["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    cluster.create(web).await;
    let budget = json!({"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}});
    cluster.add(&kinds::POD_DISRUPTION_BUDGET, "web", json!({"spec": budget})).await;
    cluster.until("it is ready", |c| c.ready() == 4 && on_node(c, "n2") == 2).await;
    let available = |c: &Cluster, pods: i32, allowed: i32| {
        c.status(&kinds::DEPLOYMENT, "web")["availableReplicas"] == pods
            && c.status(&kinds::POD_DISRUPTION_BUDGET, "web")["disruptionsAllowed"] == allowed
    };
    cluster.until("two may go", |c| available(c, 4, 2)).await;
    let before: HashSet<_> = cluster.active().iter().map(|p| p.metadata.uid.clone()).collect();
    cluster.silence(&["n2"], true);
    cluster.until("none may go", |c| available(c, 2, 0)).await;
    cluster.silence(&["n2"], false);
    cluster.until("two may go again", |c| available(c, 4, 2)).await;
    let after: HashSet<_> = cluster.active().iter().map(|p| p.metadata.uid.clone()).collect();
    assert_eq!(before, after);
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mass_outage_evicts_nothing() {
    let (cluster, leader) = Cluster::running(3).await;
    cluster.create(deployment("web", 3, "a")).await;
    cluster.until("it is ready", |c| c.ready() == 3).await;
    let before: HashSet<_> = cluster.active().iter().map(|p| p.metadata.uid.clone()).collect();
    // Silence all nodes at once: a node that failed slightly earlier would count as a single
    // failure.
    let all = ["n1", "n2", "n3"];
    cluster.silence(&all, true);
    cluster.until("all nodes are unknown", |c| c.all_nodes_are("Unknown")).await;
    cluster.silence(&all, false);
    cluster.until("all nodes are ready", |c| c.all_nodes_are("True")).await;
    let after: HashSet<_> = cluster.active().iter().map(|p| p.metadata.uid.clone()).collect();
    assert_eq!(before, after);
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_follows_propagation_policy() {
    let (cluster, leader) = Cluster::running(1).await;
    let counts = |c: &Cluster| {
        [&kinds::DEPLOYMENT, &kinds::REPLICA_SET, &kinds::POD].map(|kind| c.list(kind).len())
    };
    for (propagation, left) in
        [(Propagation::Background, 0), (Propagation::Foreground, 0), (Propagation::Orphan, 1)]
    {
        cluster.create(deployment("web", 2, "a")).await;
        cluster.until("it is ready", |c| c.ready() == 2).await;
        cluster.delete_with(&kinds::DEPLOYMENT, "web", propagation).await;
        cluster.until(&format!("{propagation:?}"), |c| counts(c) == [0, left, 2 * left]).await;
    }
    leader.stop().await.unwrap();
}

/// Creates a ConfigMap with these owners, each given as (apiVersion, object, blockOwnerDeletion).
async fn owned(cluster: &Cluster, name: &str, owners: &[(&str, &Object, bool)]) -> Arc<Object> {
    let reference = |(version, owner, blocks): &(&str, &Object, bool)| {
        json!({"apiVersion": version, "kind": owner.kind.kind, "name": owner.name(),
            "uid": owner.uid(), "blockOwnerDeletion": blocks})
    };
    let references: Vec<_> = owners.iter().map(reference).collect();
    let metadata = json!({"ownerReferences": references});
    cluster.add(&kinds::CONFIG_MAP, name, json!({"metadata": metadata})).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shared_dependent_does_not_block_foreground_deletion() {
    let (cluster, leader) = Cluster::running(0).await;
    let (a, b) = (owned(&cluster, "a", &[]).await, owned(&cluster, "b", &[]).await);
    owned(&cluster, "c", &[("v1", &a, true), ("v1", &b, true)]).await;
    cluster.delete_with(&kinds::CONFIG_MAP, "a", Propagation::Foreground).await;
    let gone = |c: &Cluster, name: &str| c.get(&kinds::CONFIG_MAP, name).is_none();
    cluster.until("its owner is gone", |c| gone(c, "a")).await;
    let left = cluster.get(&kinds::CONFIG_MAP, "c").unwrap()["metadata"]["ownerReferences"].clone();
    let left: Vec<_> = left.as_array().unwrap().iter().map(|one| &one["uid"]).collect();
    assert_eq!(left, [b.uid()]);
    cluster.remove(&kinds::CONFIG_MAP, "b").await;
    cluster.until("with its last owner it goes", |c| gone(c, "c")).await;
    leader.stop().await.unwrap();
}

/// The reference cannot be resolved, so the object stays, gets a warning event, and does not block
/// the owner's deletion.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_scoped_object_ignores_namespaced_owner() {
    let (cluster, leader) = Cluster::running(0).await;
    let owner = owned(&cluster, "owner", &[]).await;
    let reference = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner",
        "uid": owner.uid(), "blockOwnerDeletion": true});
    let role = json!({"metadata": {"ownerReferences": [reference]}, "rules": []});
    cluster.add(&kinds::CLUSTER_ROLE, "wide", role).await;
    let warns = |event: &Value| {
        event["involvedObject"]["name"] == "wide" && event["reason"] == "OwnerRefInvalidNamespace"
    };
    cluster.until("it is told", |c| c.list(&kinds::EVENT).iter().any(warns)).await;
    cluster.delete_with(&kinds::CONFIG_MAP, "owner", Propagation::Foreground).await;
    cluster.until("it is gone", |c| c.get(&kinds::CONFIG_MAP, "owner").is_none()).await;
    // Once this later dependent is collected, the ClusterRole has been processed too.
    owned(&cluster, "next", &[("v1", &owner, false)]).await;
    cluster.until("a real dependent goes", |c| c.get(&kinds::CONFIG_MAP, "next").is_none()).await;
    assert!(cluster.get(&kinds::CLUSTER_ROLE, "wide").is_some());
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owner_reference_resolves_in_any_version() {
    let (cluster, leader) = Cluster::running(0).await;
    let version = |name: &str, storage: bool| {
        json!({"name": name, "served": true, "storage": storage, "schema": {"openAPIV3Schema": {
            "type": "object", "x-kubernetes-preserve-unknown-fields": true}}})
    };
    let group = "owners.example.com";
    let spec = json!({"group": group, "scope": "Namespaced",
        "names": {"plural": "boxes", "kind": "Box"},
        "versions": [version("v1", true), version("v2", false)]});
    let name = format!("boxes.{group}");
    cluster.add(&kinds::CUSTOM_RESOURCE_DEFINITION, &name, json!({"spec": spec})).await;
    let served = || quorate_objects::Kind::by_gvk("owners.example.com/v1", "Box");
    cluster.until("it is served", |_| served().is_some()).await;
    let owner = cluster.add(served().unwrap(), "owner", json!({})).await;
    let other = format!("{group}/v2");
    owned(&cluster, "dependent", &[(&other, &owner, true)]).await;
    cluster.delete_with(owner.kind, "owner", Propagation::Foreground).await;
    cluster
        .until("the dependent is gone", |c| c.get(&kinds::CONFIG_MAP, "dependent").is_none())
        .await;
    cluster.until("the owner is gone", |c| c.get(owner.kind, "owner").is_none()).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tracks_endpoints_and_allocates_node_cidrs() {
    let (cluster, leader) = Cluster::running(4).await;
    let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]});
    cluster.add(&kinds::SERVICE, "web", json!({"spec": spec})).await;
    cluster.create(deployment("web", 3, "a")).await;
    let ready = |c: &Cluster| {
        let slices = c.list(&kinds::ENDPOINT_SLICE);
        let endpoints =
            slices.iter().flat_map(|s| s["endpoints"].as_array().cloned().unwrap_or_default());
        endpoints.filter(|e| e["conditions"]["ready"] == json!(true)).count()
    };
    cluster.until("three endpoints", |c| ready(c) == 3).await;
    cluster.scale("web", 1).await;
    cluster.until("one endpoint", |c| ready(c) == 1).await;
    let cidrs = |c: &Cluster| -> HashSet<String> {
        let nodes = c.list(&kinds::NODE);
        nodes.iter().filter_map(|n| n["spec"]["podCIDR"].as_str().map(str::to_owned)).collect()
    };
    cluster.until("four parts", |c| cidrs(c).len() == 4).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn freed_cidr_goes_to_waiting_node() {
    let cluster = Cluster::new(3).await;
    let two = LeaderOptions { pod_cidr: Ipv4Net::new([10, 9, 0, 0].into(), 23), ..options() };
    let leader = cluster.lead_with(two);
    let parts = |c: &Cluster| -> HashMap<String, String> {
        let nodes = c.list(&kinds::NODE).into_iter().filter_map(|node| {
            let part = node["spec"]["podCIDR"].as_str()?.to_owned();
            Some((node["metadata"]["name"].as_str()?.to_owned(), part))
        });
        nodes.collect()
    };
    let told = |c: &Cluster| {
        c.list(&kinds::EVENT).iter().any(|event| event["reason"] == "CIDRNotAvailable")
    };
    cluster.until("two parts, and a warning", |c| parts(c).len() == 2 && told(c)).await;
    let before = parts(&cluster);
    let (gone, freed) = before.iter().next().expect("there are two");
    cluster.remove(&kinds::NODE, gone).await;
    // Check a single snapshot: if the node were deleted between two reads, each check could pass by
    // itself.
    let passed_on = |parts: HashMap<String, String>| {
        parts.len() == 2 && !parts.contains_key(gone) && parts.values().any(|part| part == freed)
    };
    cluster.until("the third has the part that was freed", |c| passed_on(parts(c))).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deposed_leader_is_fenced_and_stops() {
    let cluster = Cluster::new(1).await;
    let mut old = cluster.lead();
    cluster.create(deployment("web", 1, "a")).await;
    cluster.until("it is ready", |c| c.ready() == 1).await;
    let term = cluster.term();
    cluster.store.set_term(term + 1);
    // The old leader is not notified. It finds out when its next write is fenced.
    cluster.scale("web", 3).await;
    tokio::time::timeout(WAIT_TIMEOUT, old.ended()).await.unwrap().unwrap();
    cluster.settle().await;
    assert_eq!(cluster.active().len(), 1);
    let new = cluster.lead();
    cluster.until("the new one scales", |c| c.ready() == 3).await;
    new.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn controllers_restart_in_new_term() {
    let cluster = Cluster::new(1).await;
    let cancel = CancellationToken::new();
    let (leadership, registry) = (cluster.store.leadership(), cluster.registry.clone());
    let task = tokio::spawn(lead(leadership, registry, options(), cancel.clone()));
    cluster.create(deployment("web", 1, "a")).await;
    cluster.until("it is ready", |c| c.ready() == 1).await;
    cluster.store.step_down();
    cluster.store.set_term(7);
    cluster.scale("web", 2).await;
    cluster.until("it is scaled in term 7", |c| c.ready() == 2).await;
    cancel.cancel();
    tokio::time::timeout(WAIT_TIMEOUT, task).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn controllers_restart_if_the_quorum_returns_while_they_stop() {
    let cluster = Cluster::new(1).await;
    let (changes, leadership) = watch::channel(cluster.store.leadership().borrow().clone());
    let mut leading =
        Box::pin(lead(leadership, cluster.registry.clone(), options(), CancellationToken::new()));
    cluster.create(deployment("web", 1, "a")).await;
    for replicas in [1_u8, 2] {
        cluster.scale("web", replicas.into()).await;
        tokio::select! {
            result = &mut leading => panic!("ended with {result:?}"),
            () = cluster.until("it is scaled", |c| c.ready() == usize::from(replicas)) => {}
        }
        let guard = quorate_store::RangeRequest::key("\0quorate/placements");
        let has_settled = !cluster.store.machine().range(&guard).unwrap().kvs.is_empty();
        assert_eq!(has_settled, replicas == 2, "only a restart settles earlier writes");
        changes.send_modify(|now| now.ready = None);
        // On one thread, this begins to stop the controllers but cannot finish.
        assert!(futures::FutureExt::now_or_never(&mut leading).is_none());
        changes.send_modify(|now| now.ready = Some(now.term));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pause_stops_and_resumes_controllers() {
    let cluster = Cluster::new(1).await;
    let (cancel, options) = (CancellationToken::new(), options());
    let pause = options.pause.clone();
    let (leadership, registry) = (cluster.store.leadership(), cluster.registry.clone());
    let task = tokio::spawn(lead(leadership, registry, options, cancel.clone()));
    cluster.create(deployment("web", 1, "a")).await;
    cluster.until("it is ready", |c| c.ready() == 1).await;
    let guard = tokio::time::timeout(WAIT_TIMEOUT, pause.hold()).await.unwrap();
    cluster.scale("web", 2).await;
    assert_eq!(cluster.active().len(), 1);
    drop(guard);
    cluster.until("it is scaled", |c| c.ready() == 2).await;
    cancel.cancel();
    tokio::time::timeout(WAIT_TIMEOUT, task).await.unwrap().unwrap().unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, ..ProptestConfig::default() })]

    /// Leadership changes at random times during scaling. The pod count never exceeds the highest
    /// requested count, and converges to the last one.
    #[test]
    fn leader_changes_create_no_duplicate_pods(
        steps in prop::collection::vec((1..12_i64, 0..60_u64, any::<bool>()), 2..7),
    ) {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let cluster = Cluster::new(2).await;
            cluster.create(deployment("web", 3, "a")).await;
            let mut leader = cluster.lead();
            let highest = steps.iter().map(|(n, _, _)| *n).max().unwrap_or(3).max(3);
            for (replicas, pause, killed) in &steps {
                cluster.scale("web", *replicas).await;
                tokio::time::sleep(Duration::from_millis(*pause)).await;
                let present = i64::try_from(cluster.active().len()).unwrap();
                assert!(present <= highest, "{present} pods, never more than {highest} wanted");
                cluster.store.set_term(cluster.term() + 1);
                let next = cluster.lead();
                let old = std::mem::replace(&mut leader, next);
                if *killed {
                    // The old manager keeps running alongside the new one until it is fenced.
                    std::mem::forget(old);
                } else {
                    old.stop().await.unwrap();
                }
            }
            let wanted = usize::try_from(steps.last().unwrap().0).unwrap();
            let all = |c: &Cluster| c.registry.cache().list(&kinds::POD, None).len();
            cluster.until("exactly as many as wanted", |c| c.ready() == wanted && all(c) == wanted).await;
            leader.stop().await.unwrap();
        });
    }
}
