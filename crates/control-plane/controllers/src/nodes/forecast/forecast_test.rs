use quorate_health::control_plane::MasterVerdict;
use quorate_objects::kinds;
use serde_json::{Value, json};

use super::*;
use crate::ControllerManager;
use crate::fake::{self, Cluster, daemon_set, deployment, stateful_set};

/// Each of `masters` has a name, and serves or not.
async fn forecast_with(cluster: &Cluster, masters: &[(&str, bool)], lost: &[&str]) -> Vec<Finding> {
    let (mut voters, mut verdict) = (Vec::new(), Verdict { quorum: true, ..Verdict::default() });
    for &(name, serving) in masters {
        voters.push(Voter { name: name.into(), url: format!("https://{name}.example:7000") });
        verdict.masters.push(MasterVerdict { name: name.into(), serving, ..Default::default() });
    }
    cluster.settle().await;
    let options = fake::options().forecast();
    let forecaster = Forecaster::load(&cluster.registry, options, voters, verdict).await.unwrap();
    forecaster.prepare(lost.len()).of(&lost.iter().map(|name| (*name).to_owned()).collect())
}

/// With a master on a machine of its own.
pub(super) async fn forecast(cluster: &Cluster, lost: &[&str]) -> Vec<Finding> {
    forecast_with(cluster, &[("m1", true)], lost).await
}

pub(super) fn anti_affinity(app: &str, key: &str) -> Value {
    let term = json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key});
    json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
}

pub(super) async fn resize_node(cluster: &Cluster, name: &str, zone: &str, capacity: Value) {
    cluster.change(&kinds::NODE, name, |it| it["metadata"]["labels"]["zone"] = json!(zone)).await;
    cluster.set_status(&kinds::NODE, name, "capacity", capacity).await;
}

/// Starts the objects' pods on n1, and then adds n2.
async fn on_first_node(objects: Vec<Value>, pods: usize) -> (Cluster, ControllerManager) {
    let cluster = Cluster::new(1).await;
    resize_node(&cluster, "n1", "a", json!({"cpu": "1"})).await;
    let leader = cluster.lead();
    for object in objects {
        cluster.create(object).await;
    }
    cluster.until("all pods are ready", |c| c.ready() == pods).await;
    add_ready_node(&cluster, "n2").await;
    (cluster, leader)
}

async fn add_ready_node(cluster: &Cluster, name: &str) {
    cluster.add_node(name).await;
    resize_node(cluster, name, "a", json!({"cpu": "1"})).await;
    cluster.until("the node is ready", |c| is_usable(c, name)).await;
}

/// Whether the node is ready and has no taints.
pub(super) fn is_usable(cluster: &Cluster, name: &str) -> bool {
    let node = cluster.registry.cache().get(&kinds::NODE, "", name).unwrap();
    let node = node.typed::<Node>().unwrap();
    node::is_ready(&node) && crate::nodes::taints_of(&node).is_empty()
}

fn lines(findings: &[Finding]) -> Vec<String> {
    let line = |it: &Finding| {
        let mark = if it.critical { "!" } else { "" };
        format!("{mark}{} {}: {}", it.kind.name(), it.object, it.message)
    };
    assert!(findings.iter().all(|it| !it.remedy.is_empty()));
    findings.iter().map(line).collect()
}

#[track_caller]
fn assert_begin(findings: &[Finding], expected: &[&str]) {
    let lines = lines(findings);
    let matches = lines.iter().zip(expected).all(|(line, start)| line.starts_with(start));
    assert!(matches && lines.len() == expected.len(), "{lines:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_outages_and_data_and_changes_nothing() {
    let mut writer = deployment("writer", 1, "a");
    let spec = &mut writer["spec"]["template"]["spec"];
    spec["volumes"] = json!([{"name": "v", "hostPath": {"path": "/srv/x"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    let objects = vec![
        deployment("web", 2, "a"),
        stateful_set("db", 1, "a"),
        daemon_set("logs", "a"),
        writer,
    ];
    let (cluster, leader) = on_first_node(objects, 5).await;
    cluster.until("the DaemonSet has both pods", |c| c.ready() == 6).await;
    leader.stop().await.unwrap();
    cluster.settle().await;
    let revision =
        cluster.registry.cache().list(&kinds::POD, None).iter().map(|it| it.revision).max();
    assert_begin(
        &forecast(&cluster, &["n1"]).await,
        &[
            "!Outage default/deployment/web: loses all 2 ready replicas, and is replaced after 2s",
            "!Outage default/deployment/writer: loses its only ready replica, and is replaced after 5m2s",
            "!Outage default/statefulset/db: loses its only ready replica, and stays down: the data of",
            "!Data default/persistentvolumeclaim/data-db-0: its data is only there, and has no backup",
            "!Data default/deployment/writer: what it has written to the host's /srv/x",
        ],
    );
    assert_begin(&forecast(&cluster, &["n2"]).await, &[]);
    let pods = cluster.registry.cache().list(&kinds::POD, None);
    assert_eq!(pods.iter().map(|it| it.revision).max(), revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_replaced_without_a_quorum_or_in_a_mass_outage() {
    let (cluster, _leader) = on_first_node(vec![deployment("web", 1, "a")], 1).await;
    add_ready_node(&cluster, "n3").await;
    let voters = |third| [("n1", true), ("n2", true), ("n3", third)];
    let replaced = "!Outage default/deployment/web: loses its only ready replica, and is replaced";
    assert_begin(&forecast_with(&cluster, &voters(true), &["n1"]).await, &[replaced]);
    let down = "!Outage default/deployment/web: loses its only ready replica, and stays down: nothing is replaced";
    let findings = forecast_with(&cluster, &voters(false), &["n1"]).await;
    assert_begin(&findings, &["!Quorum : 1 of 3 masters", &format!("{down} without a quorum")]);
    assert!(findings[0].remedy.contains("masters that are down"));
    assert_begin(&forecast(&cluster, &["n1", "n2"]).await, &[&format!("{down} while most nodes")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_of_higher_priority_stops_another_workload() {
    let class = fake::manifest(&kinds::PRIORITY_CLASS, "high", json!({"value": 10}));
    let large = |name: &str, class: Option<&str>| {
        let mut object = deployment(name, 1, "a");
        let spec = &mut object["spec"]["template"]["spec"];
        spec["containers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
        spec["priorityClassName"] = json!(class);
        object
    };
    let (cluster, _leader) = on_first_node(vec![class, large("shop", Some("high"))], 1).await;
    cluster.create(large("batch", None)).await;
    cluster.until("both run", |c| c.ready() == 2).await;
    assert_begin(
        &forecast(&cluster, &["n1"]).await,
        &[
            "!Outage default/deployment/batch: is preempted by a replacement of higher priority, and \
             stays down: a replacement fits nowhere (0/2 nodes are available: 1 Insufficient cpu",
            "!Outage default/deployment/shop: loses its only ready replica, and is replaced after 2s",
        ],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_budget_blocks_a_drain_unless_the_replacements_find_a_node() {
    let budget = |app: &str, mut spec: Value| {
        spec["selector"] = json!({"matchLabels": {"app": app}});
        fake::manifest(&kinds::POD_DISRUPTION_BUDGET, app, json!({"spec": spec}))
    };
    let mut tied = deployment("tied", 2, "a");
    tied["spec"]["template"]["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "n1"});
    let objects = vec![
        deployment("free", 2, "a"),
        budget("free", json!({"maxUnavailable": 1})),
        tied,
        budget("tied", json!({"maxUnavailable": 1})),
        deployment("strict", 1, "a"),
        budget("strict", json!({"minAvailable": 1})),
    ];
    let (cluster, _leader) = on_first_node(objects, 5).await;
    let is_counted = |it: &Value| {
        let expected = &it["status"]["expectedPods"];
        it["status"]["currentHealthy"] == *expected && *expected != 0
    };
    let are_counted = |c: &Cluster| c.list(&kinds::POD_DISRUPTION_BUDGET).iter().all(is_counted);
    cluster.until("the budgets are current", are_counted).await;
    let mut findings = forecast(&cluster, &["n1"]).await;
    findings.retain(|it| it.kind == FindingKind::Budget);
    assert_begin(
        &findings,
        &[
            "Budget default/poddisruptionbudget/strict: blocks a drain at the pod strict-",
            "Budget default/poddisruptionbudget/tied: blocks a drain at the pod tied-",
        ],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn warns_of_an_image_that_is_in_no_registry_and_on_no_other_node() {
    let objects = vec![deployment("built", 1, "built"), deployment("pulled", 1, "pulled")];
    let (cluster, _leader) = on_first_node(objects, 2).await;
    for object in cluster.active() {
        let image = fake::image(&object);
        let id = if image == "built" { "sha256:1" } else { "pulled@sha256:2" };
        let status =
            json!([{"name": "c", "image": image, "imageID": id, "ready": true, "restartCount": 0}]);
        let name = object.metadata.name.as_deref().unwrap();
        cluster.set_status(&kinds::POD, name, "containerStatuses", status).await;
    }
    let mut findings = forecast(&cluster, &["n1"]).await;
    findings.retain(|it| it.kind == FindingKind::Image);
    assert_begin(
        &findings,
        &["Image default/deployment/built: the image built:latest is not from a registry"],
    );
}

#[test]
fn a_master_shares_the_machine_of_the_node_at_its_address() {
    let node = |address: &str| {
        let mut node = fake::node("node");
        node["status"] = json!({"addresses": [{"type": "InternalIP", "address": address}]});
        BTreeMap::from([("node".to_owned(), Arc::new(serde_json::from_value(node).unwrap()))])
    };
    let at =
        |address: &str| Voter { url: format!("https://{address}:7000"), name: "master".into() };
    assert_eq!(machine_of(&at("192.0.2.1"), &node("192.0.2.1")), "node");
    assert_eq!(machine_of(&at("192.0.2.2"), &node("192.0.2.1")), "master");
    assert_eq!(machine_of(&at("127.0.0.1"), &node("127.0.0.1")), "master");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_whole_zone_fails_over_but_most_of_one_does_not() {
    let (cluster, _leader) = on_first_node(vec![deployment("web", 1, "a")], 1).await;
    add_ready_node(&cluster, "n3").await;
    add_ready_node(&cluster, "n4").await;
    for (name, zone) in [("n1", "a"), ("n2", "a"), ("n3", "a"), ("n4", "b")] {
        let label = |it: &mut Value| it["metadata"]["labels"][node::ZONE] = json!(zone);
        cluster.change(&kinds::NODE, name, label).await;
    }
    let outage = "!Outage default/deployment/web: loses its only ready replica, and";
    let zone = ["n1", "n2", "n3"];
    assert_begin(&forecast(&cluster, &zone).await, &[&format!("{outage} is replaced")]);
    assert_begin(&forecast(&cluster, &zone[..2]).await, &[&format!("{outage} stays down")]);
    let findings =
        forecast_with(&cluster, &[("n1", true), ("n2", true), ("n4", true)], &zone).await;
    assert!(findings[0].remedy.contains("three zones"), "{findings:?}");
}
