//! Runs the controller manager against the fake cluster.

use quorate_objects::kinds;
use quorate_objects::rollback::{CONDITION, since};
use serde_json::{Value, json};

use super::*;
use crate::fake::{Cluster, deployment, image};
use crate::manager::ControllerManager;

const IMAGE: &str = "/spec/template/spec/containers/0/image";

fn web(cluster: &Cluster) -> Value {
    cluster.get(&kinds::DEPLOYMENT, "web").unwrap()
}

fn reason(cluster: &Cluster, condition: &str) -> Value {
    cluster.condition(&kinds::DEPLOYMENT, "web", condition)["reason"].take()
}

/// A cluster with a Deployment of `image` that keeps no history and has not opted in.
async fn start(image: &str) -> (Cluster, ControllerManager) {
    let cluster = Cluster::new(2).await;
    cluster.broken.lock().insert("bad".to_owned());
    let leader = cluster.lead();
    let mut object = deployment("web", 1, image);
    object["spec"]["revisionHistoryLimit"] = json!(0);
    object["spec"]["strategy"] = json!({"type": "Recreate"});
    cluster.create(object).await;
    (cluster, leader)
}

async fn deploy(cluster: &Cluster, image: &str) {
    let change = |web: &mut Value| {
        web["metadata"]["annotations"][ANNOTATION] = json!("true");
        *web.pointer_mut(IMAGE).unwrap() = json!(image);
    };
    cluster.change(&kinds::DEPLOYMENT, "web", change).await;
}

async fn start_good() -> (Cluster, ControllerManager) {
    let (cluster, leader) = start("good").await;
    cluster.until("complete", |c| reason(c, "Progressing") == "NewReplicaSetAvailable").await;
    (cluster, leader)
}

async fn bad_pod(cluster: &Cluster) -> Arc<Pod> {
    let is_bad = |one: &Arc<Pod>| image(one) == "bad" && pod::phase(one) == "Running";
    let find = |c: &Cluster| c.active().into_iter().find(is_bad);
    cluster.until("the bad pod runs", |c| find(c).is_some()).await;
    find(cluster).unwrap()
}

/// Reports a crash that is later than any recovery.
async fn crash(cluster: &Cluster) {
    let object = bad_pod(cluster).await;
    let later = quorate_objects::time::timestamp() + jiff::SignedDuration::from_secs(3600);
    let state = json!({"terminated": {"exitCode": 1, "finishedAt": later.to_string()}});
    let containers = json!([{"name": "c", "image": "", "imageID": "", "ready": false,
        "restartCount": 3, "state": state}]);
    let name = object.metadata.name.as_deref().unwrap();
    cluster.set_status(&kinds::POD, name, "containerStatuses", containers).await;
}

async fn until_rolled_back(cluster: &Cluster) {
    cluster
        .until("rolled back", |c| reason(c, CONDITION) == ROLLOUT_FAILED && c.ready() == 1)
        .await;
    assert_eq!(web(cluster).pointer(IMAGE).unwrap(), "good");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolls_back_once_per_apply() {
    let (cluster, mut leader) = start_good().await;
    for attempt in [2, 4] {
        deploy(&cluster, "bad").await;
        cluster.until("watched", |c| reason(c, CONDITION) == WATCHING).await;
        bad_pod(&cluster).await;
        leader.stop().await.unwrap();
        crash(&cluster).await;
        leader = cluster.lead();
        until_rolled_back(&cluster).await;
        let web = web(&cluster);
        assert_eq!(web["metadata"]["generation"], attempt + 1);
        assert!(since(&web, attempt).unwrap().contains("exited with code 1 after 3 restarts"));
        assert_eq!(since(&web, attempt + 1), None);
    }
    deploy(&cluster, "fixed").await;
    cluster.until("no longer reported", |c| reason(c, CONDITION) == WATCHING).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unavailable_node_postpones_the_rollback() {
    let (cluster, leader) = start_good().await;
    deploy(&cluster, "bad").await;
    let node = pod::node_name(&*bad_pod(&cluster).await).unwrap().to_owned();
    cluster.silence(&[&node], true);
    let is_down = |c: &Cluster| c.condition(&kinds::NODE, &node, "Ready")["status"] != "True";
    cluster.until("the node is down", is_down).await;
    crash(&cluster).await;
    cluster.until("postponed", |c| reason(c, CONDITION) == POSTPONED).await;
    assert_eq!(web(&cluster).pointer(IMAGE).unwrap(), "bad");
    cluster.silence(&[&node], false);
    until_rolled_back(&cluster).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_rollout_has_no_target() {
    let (cluster, leader) = start("bad").await;
    deploy(&cluster, "bad").await;
    crash(&cluster).await;
    deploy(&cluster, "good").await;
    let target = |c: &Cluster| web(c)["metadata"]["annotations"][TARGET_ANNOTATION].is_string();
    cluster.until("the first good rollout is the target", target).await;
    assert_eq!(web(&cluster)["metadata"]["generation"], 2);
    leader.stop().await.unwrap();
}
