use quorate_objects::own::operation::{KIND, Move, Operation, Work};
use quorate_objects::{Typed as _, kinds};
use serde_json::{Value, json};

use super::*;
use crate::fake::{Cluster, deployment, job, merged, stateful_set};
use crate::manager::ControllerManager;

const HOSTNAME: &str = "kubernetes.io/hostname";

/// Nodes n1 with four CPUs and n2 with one, and these local PVCs on n1.
async fn start(names: &[&str]) -> (Cluster, ControllerManager) {
    let cluster = Cluster::new(2).await;
    for (name, cpu) in [("n1", "4"), ("n2", "1")] {
        let room = json!({"cpu": cpu, "pods": "99"});
        cluster.set_status(&kinds::NODE, name, "allocatable", room).await;
    }
    let leader = cluster.lead();
    for name in names {
        let claim = json!({
            "metadata": {"annotations": {storage::SELECTED_NODE: "n1"}},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        });
        cluster.add(&kinds::PERSISTENT_VOLUME_CLAIM, name, claim).await;
    }
    cluster.until("the nodes are ready", |c| c.all_nodes_are("True")).await;
    for name in names {
        let is_bound =
            |c: &Cluster| c.status(&kinds::PERSISTENT_VOLUME_CLAIM, name)["phase"] == "Bound";
        cluster.until("the PVC is bound", is_bound).await;
    }
    (cluster, leader)
}

/// Runs the workload's pod on these PVCs, with `fields` in its spec.
async fn run_on(cluster: &Cluster, mut workload: Value, claims: &[&str], fields: Value) {
    let (spec, before) = (&mut workload["spec"]["template"]["spec"], cluster.ready());
    let volume = |name: &&str| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
    spec["volumes"] = claims.iter().map(volume).collect();
    *spec = merged(spec.take(), &fields);
    cluster.create(workload).await;
    cluster.until("the pod runs", |c| c.ready() > before).await;
}

/// Asserts what a dry run says: its error, or how many PVCs it would move.
async fn expect(cluster: &Cluster, names: &[&str], node: &str, says: &str) {
    let claims = names.iter().map(|name| (*name).to_owned()).collect();
    let work = Move { claims, node: node.into(), dry_run: Some(true), ..Move::default() };
    let created = cluster.create(json!(Operation::new("default", Work::MoveVolumes(work)))).await;
    let status =
        || Operation::from_value(&cluster.get(&KIND, created.name()).unwrap()).unwrap().status;
    cluster.until("it has finished", |_| status().phase.is_finished()).await;
    let said = status().error.unwrap_or(format!("moves {}", status().sources.len()));
    assert!(said.contains(says), "{said}");
}

#[tokio::test]
async fn pvcs_of_one_pod_move_together() {
    let (cluster, _leader) = start(&["a", "b", "c", "other"]).await;
    run_on(&cluster, deployment("x", 1, "i"), &["b", "c"], json!({})).await;
    run_on(&cluster, deployment("y", 1, "i"), &["a", "b"], json!({})).await;
    expect(&cluster, &["a"], "n2", "volume move a b c --to n2").await;
    expect(&cluster, &["a", "b", "c"], "n2", "moves 3").await;
    expect(&cluster, &["a"], "n1", "moves 0").await;
    assert_eq!(cluster.ready(), 2);
}

#[tokio::test]
async fn stopped_stateful_set_keeps_its_pvcs_together() {
    let (cluster, _leader) = start(&["data-db-0", "wal-db-0", "data-db-1"]).await;
    let mut set = stateful_set("db", 0, "i");
    let templates = set["spec"]["volumeClaimTemplates"].as_array_mut().unwrap();
    templates.push(json!({"metadata": {"name": "wal"}, "spec": templates[0]["spec"]}));
    cluster.create(set).await;
    expect(&cluster, &["data-db-0"], "n2", "move data-db-0 wal-db-0 --to").await;
}

#[tokio::test]
async fn refuses_pods_that_would_not_come_back() {
    let (cluster, _leader) = start(&["a", "b", "c", "d", "e"]).await;
    let port =
        json!([{"name": "c", "image": "i", "ports": [{"containerPort": 80, "hostPort": 80}]}]);
    run_on(&cluster, deployment("db", 1, "i"), &[], json!({"nodeName": "n2", "containers": port}))
        .await;
    let anti = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "db"}}},
    ]}});
    let large = json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": "2"}}}]);
    for (name, fields, says) in [
        ("a", json!({"nodeSelector": {HOSTNAME: "n1"}}), "selector"),
        ("b", json!({"affinity": anti}), "anti-affinity"),
        ("c", json!({"containers": large}), "Insufficient cpu"),
        ("d", json!({"containers": port}), "free ports"),
    ] {
        run_on(&cluster, deployment(name, 1, "i"), &[name], fields).await;
        expect(&cluster, &[name], "n2", says).await;
    }
    run_on(&cluster, job("e", "i", &json!({})), &["e"], json!({})).await;
    expect(&cluster, &["e"], "n2", "wait until it has ended").await;
    assert!(unstoppable(&Pod::default()).unwrap().contains("nothing would create it"));
}

#[tokio::test]
async fn refuses_what_is_no_local_volume() {
    let (cluster, _leader) = start(&["pin", "a"]).await;
    let pin =
        |claim: &mut Value| claim["metadata"]["annotations"][PINNED_PATH] = json!("/srv/data");
    cluster.change(&kinds::PERSISTENT_VOLUME_CLAIM, "pin", pin).await;
    expect(&cluster, &["pin"], "n2", "/srv/data").await;
    expect(&cluster, &["none"], "n2", "not exist").await;
    expect(&cluster, &["a"], "n3", "node n3 does not exist").await;
    cluster.remove(&kinds::STORAGE_CLASS, "local").await;
    expect(&cluster, &["a"], "n2", "StorageClass \"local\"").await;
    let device =
        json!({"provisioner": storage::PROVISIONER, "parameters": {"option.device": "/x"}});
    cluster.add(&kinds::STORAGE_CLASS, "local", device).await;
    expect(&cluster, &["a"], "n2", "StorageClass \"local\"").await;
}

#[tokio::test]
async fn refuses_a_lost_volume() {
    let (cluster, _leader) = start(&["a"]).await;
    let claim = cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, "a").unwrap();
    let lost = json!({"loss": {"id": "1", "cause": "Missing", "node": "n1"}}).to_string();
    let lose = |volume: &mut Value| {
        volume["metadata"]["annotations"][quorate_objects::volume_identity::IDENTITY] = json!(lost);
    };
    let name = claim["spec"]["volumeName"].as_str().unwrap();
    cluster.change(&kinds::PERSISTENT_VOLUME, name, lose).await;
    expect(&cluster, &["a"], "n2", "missing on node n1").await;
}

#[tokio::test]
async fn moves_off_a_node_that_admits_no_pod() {
    let (cluster, _leader) = start(&["a"]).await;
    let taint = |node: &mut Value| {
        node["spec"]["taints"] = json!([{"key": "full", "effect": "NoSchedule"}])
    };
    cluster.change(&kinds::NODE, "n1", taint).await;
    let mut workload = deployment("db", 1, "i");
    workload["spec"]["template"]["spec"]["volumes"] = json!([volume_access::claim_volume("a")]);
    cluster.create(workload).await;
    cluster.until("its pod waits", |c| c.active().len() == 1).await;
    expect(&cluster, &["a"], "n2", "moves 1").await;
}
