//! Tests of write exclusion. They share the manager tests' fixture.

use super::*;

fn writer(name: &str, mut volume: Value) -> Arc<Pod> {
    let mut object = serde_json::to_value(pod(name, "Always", &[name])).unwrap();
    volume["name"] = json!("v");
    object["spec"]["volumes"] = json!([volume]);
    object["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/d"}]);
    Arc::new(serde_json::from_value(object).unwrap())
}

#[tokio::test]
async fn successor_awaits_force_deleted_pod() {
    let mut node = fixture();
    let data = tempfile::tempdir_in("/tmp").unwrap();
    let [old, peer, new] =
        ["old", "peer", "new"].map(|name| writer(name, json!({"hostPath": {"path": data.path()}})));
    node.manager.assign(&[old, peer.clone()]);
    node.until_running(&["old", "peer"]).await;
    node.fake.state.lock().stop_takes = Duration::from_millis(500);
    node.manager.assign(&[peer, new]);
    node.until_running(&["new"]).await;
    assert!(!running(&node.fake, "old"));
}

#[tokio::test]
async fn restarted_agent_awaits_orphans() {
    let mut node = fixture();
    let data = tempfile::tempdir_in("/tmp").unwrap();
    let orphan = record("old", Role::App, "old", 0);
    node.fake.state.lock().records.push(orphan.clone());
    node.manager.assign(&[writer("p", json!({"hostPath": {"path": data.path()}}))]);
    node.until_status("waiting", |s| s.to_string().contains("a deleted pod may still write")).await;
    node.manager.remove_orphans(&[orphan]);
    node.until_running(&["p"]).await;
}

#[tokio::test]
async fn read_write_once_pod_admits_one() {
    let node = fixture();
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "d", "namespace": "default", "uid": "d"},
        "spec": {"accessModes": ["ReadWriteOncePod"]}});
    confirm(&node.objects, &[claim]);
    let names = ["a", "b"];
    let pods = names.map(|name| writer(name, json!({"persistentVolumeClaim": {"claimName": "d"}})));
    node.fake.state.lock().records.extend(names.map(|uid| record(uid, Role::Sandbox, "", 0)));
    let (writers, context) = (&node.manager.writers, &node.manager.context);
    writers.assign(&pods);
    writers.admit(context, &pods[0]).await.unwrap();
    let refusal = writers.admit(context, &pods[1]).await.unwrap_err();
    assert!(refusal.to_string().contains("pod a uses it"), "{refusal}");
    node.fake.state.lock().records.remove(0);
    writers.admit(context, &pods[1]).await.unwrap();
}
