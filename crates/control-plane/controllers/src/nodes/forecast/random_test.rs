//! Compares forecasts with what the controllers and the scheduler then do, on random clusters.

use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::{kinds, pod, time};
use quorate_registry::WriteOptions;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::forecast_test::{anti_affinity, forecast, is_usable, resize_node};
use super::*;
use crate::LeaderOptions;
use crate::fake::{self, Cluster, bare_pod, deployment, job, stateful_set};

const CLUSTERS: u64 = 50;
const SEAT: &str = "example.com/seat";

/// Random workloads that all fit on `nodes` nodes in `zones` zones, each with its number of pods.
fn workloads(rng: &mut StdRng, nodes: i64, zones: i64) -> Vec<(Value, i64)> {
    let mut with = |name: &str, most: i64, spec: Value| {
        let replicas = rng.random_range(1..=most);
        let mut object = deployment(name, replicas, "a");
        let own = &mut object["spec"]["template"]["spec"];
        *own = fake::merged(own.take(), &spec);
        (object, replicas)
    };
    let container = |more: Value| json!({"containers": [fake::merged(json!({"name": "c", "image": "a"}), &more)]});
    let toleration = |seconds: Option<i64>| {
        json!({"tolerations": [{"key": node::UNREACHABLE, "operator": "Exists",
            "effect": "NoExecute", "tolerationSeconds": seconds}]})
    };
    let mut all = vec![
        with("plain", 4, json!({})),
        with("large", 2 * nodes, container(json!({"resources": {"requests": {"cpu": "1"}}}))),
        with("port", nodes, container(json!({"ports": [{"containerPort": 80, "hostPort": 80}]}))),
        with("seats", 4, container(json!({"resources": {"limits": {SEAT: "1"}}}))),
        with("apart", nodes, anti_affinity("apart", "kubernetes.io/hostname")),
        with("zonal", zones, anti_affinity("zonal", "zone")),
        with("east", 2, json!({"nodeSelector": {"zone": "z1"}})),
        with("named", 1, json!({"nodeName": "n2"})),
        with("patient", 2, toleration(Some(120))),
        with("forever", 2, toleration(None)),
        with("recreate", 2, json!({})),
    ];
    all.last_mut().unwrap().0["spec"]["strategy"] = json!({"type": "Recreate"});
    let mut diskless = stateful_set("diskless", 2, "a");
    diskless["spec"]["volumeClaimTemplates"] = json!([]);
    all.extend([(stateful_set("db", 1, "a"), 1), (diskless, 2), (bare_pod("bare", "a"), 1)]);
    all.push((job("job", "a", &json!({})), 1));
    all.shuffle(rng);
    all.truncate(rng.random_range(4..=8));
    all
}

fn app(object: &Pod) -> String {
    object.metadata.labels.as_ref().unwrap()["app"].clone()
}

/// The ready pods of each application, without those on the node.
fn serving(cluster: &Cluster, lost: &str) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for object in cluster.active() {
        if pod::is_ready(&object) && pod::node_name(&object) != Some(lost) {
            *counts.entry(app(&object)).or_default() += 1;
        }
    }
    counts
}

/// Whether every pod of the node has its verdict, and every other pod is ready or unschedulable.
fn has_reacted(cluster: &Cluster, lost: &str) -> bool {
    let is_done = |object: &Arc<Pod>| match pod::node_name(object) {
        Some(node) if node == lost => pod::condition(object, pod::NODE_UNAVAILABLE).is_some(),
        Some(_) => pod::is_ready(object),
        None => pod::condition(object, "PodScheduled").is_some(),
    };
    let is_scaled = |set: &Value| {
        let counted = |it: &&Arc<Pod>| {
            !pod::is_being_replaced(it) && set["metadata"]["labels"]["app"] == app(it)
        };
        set["spec"]["replicas"] == cluster.active().iter().filter(counted).count()
            || set["status"]["conditions"][0]["reason"] == "FailedCreate"
    };
    cluster.registry.cache().lost_nodes().contains(lost)
        && cluster.active().iter().all(is_done)
        && cluster.list(&kinds::REPLICA_SET).iter().all(is_scaled)
}

/// Whether no pod of the node has its eviction or its removal ahead.
fn has_evicted(cluster: &Cluster, lost: &str) -> bool {
    cluster.registry.cache().pods_on(lost).iter().all(|object| {
        let object = object.typed::<Pod>().unwrap();
        let verdict =
            pod::condition(&object, pod::NODE_UNAVAILABLE).and_then(|c| c.message.clone());
        let owner = pod::controller_of(&object.metadata).map(|owner| owner.kind.as_str());
        if pod::is_deleting(&object) {
            return owner == Some("StatefulSet");
        }
        verdict.is_some_and(|text| !text.contains("the pod is evicted after"))
    })
}

async fn compare(seed: u64) -> Vec<Finding> {
    let mut rng = StdRng::seed_from_u64(seed);
    let (nodes, zones) = (rng.random_range(2..=4), 2);
    let cluster = Cluster::new(usize::try_from(nodes).unwrap()).await;
    for n in 1..=nodes {
        let capacity = json!({"cpu": rng.random_range(2..=3).to_string(), SEAT: "9"});
        resize_node(&cluster, &format!("n{n}"), &format!("z{}", n % zones), capacity).await;
    }
    let leader = cluster.lead();
    let are_usable = |c: &Cluster| (1..=nodes).all(|n| is_usable(c, &format!("n{n}")));
    cluster.until(&format!("seed {seed}: all nodes are ready"), are_usable).await;
    let mut pods = 0;
    for (object, replicas) in workloads(&mut rng, nodes, zones) {
        if object["metadata"]["name"] == "seats" {
            let hard = json!({format!("requests.{SEAT}"): (replicas + rng.random_range(0..=1)).to_string()});
            cluster.add(&kinds::RESOURCE_QUOTA, "seats", json!({"spec": {"hard": hard}})).await;
        }
        cluster.create(object).await;
        pods += usize::try_from(replicas).unwrap();
    }
    cluster.until(&format!("seed {seed}: all pods are ready"), |c| c.ready() == pods).await;

    let lost = format!("n{}", rng.random_range(1..=nodes));
    let findings = forecast(&cluster, &[&lost]).await;
    let (before, survivors) = (serving(&cluster, ""), serving(&cluster, &lost));
    let finding = |app: &str| {
        let is_about = |it: &&Finding| it.object.ends_with(&format!("/{app}"));
        findings.iter().filter(is_about).find(|it| it.kind != FindingKind::Data)
    };
    let outage = |app: &str| finding(app).filter(|it| it.kind == FindingKind::Outage);
    for app in before.keys() {
        assert_eq!(outage(app).is_some(), !survivors.contains_key(app), "seed {seed}: {app}");
    }

    cluster.silence(&[&lost], true);
    let is_up_soon = |app: &&String| outage(app).is_none_or(|it| it.recovery_seconds == Some(2));
    let soon: Vec<&String> = before.keys().filter(is_up_soon).collect();
    let what = format!("seed {seed}: without {lost}, {soon:?} serve at once; {findings:#?}");
    let is_as_forecast =
        |c: &Cluster| has_reacted(c, &lost) && serving(c, &lost).keys().eq(soon.clone());
    cluster.until(&what, is_as_forecast).await;

    // An hour later.
    leader.stop().await.unwrap();
    let backdate = |object: &mut Node| {
        for taint in object.spec.iter_mut().flat_map(|spec| spec.taints.iter_mut().flatten()) {
            taint.time_added.insert(time::now()).0 -= Duration::from_secs(3_600);
        }
        true
    };
    let write = WriteOptions::default();
    cluster.registry.modify(&kinds::NODE, "", &lost, &write, backdate).await.unwrap();
    cluster.store.set_term(cluster.term() + 1);
    let options = LeaderOptions { force_delete_after: Duration::ZERO, ..fake::options() };
    let leader = cluster.lead_with(options);
    let mut finally = before;
    finally.retain(|app, count| {
        *count -= finding(app).map_or(0, |it| it.replicas_lost);
        *count > 0
    });
    let what = format!("seed {seed}: without {lost}, {finally:?} serve in the end; {findings:#?}");
    let is_as_forecast = |c: &Cluster| {
        has_evicted(c, &lost) && has_reacted(c, &lost) && serving(c, &lost) == finally
    };
    cluster.until(&what, is_as_forecast).await;
    leader.stop().await.unwrap();
    findings
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forecasts_come_true_on_random_clusters() {
    let runs = futures::stream::iter(0..CLUSTERS).map(compare).buffer_unordered(10);
    let findings: Vec<Finding> = runs.concat().await;
    let count = |test: fn(&Finding) -> bool| findings.iter().filter(|it| test(it)).count();
    let outcomes = [
        ("replaced at once", count(|it| it.recovery_seconds == Some(2))),
        ("replaced late", count(|it| it.recovery_seconds > Some(2))),
        ("down", count(|it| it.kind == FindingKind::Outage && it.recovery_seconds.is_none())),
        ("degraded", count(|it| it.kind == FindingKind::Degraded)),
    ];
    println!("{CLUSTERS} clusters: {outcomes:?}");
    assert!(outcomes.iter().all(|(_, count)| *count >= 5), "too little variety: {outcomes:?}");
}
