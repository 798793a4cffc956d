//! Tests of the restore hook. They share the manager tests' fixture.

use quorate_node_fs::restore_marker;
use tempfile::TempDir;

use super::*;

const HOOK: &str = "db.restore";

fn restored() -> TempDir {
    let data = tempfile::tempdir().unwrap();
    restore_marker::write(&std::fs::File::open(data.path()).unwrap(), true).unwrap();
    data
}

/// A pod whose containers mount `data` at /0, /1 and so on. The container `db` has a hook.
fn user(name: &str, containers: &[&str], data: &[&TempDir]) -> Arc<Pod> {
    let mut object = serde_json::to_value(pod(name, "Always", containers)).unwrap();
    let volume = |i: usize| json!({"name": format!("v{i}"), "hostPath": {"path": data[i].path()}});
    let mount = |i: usize| json!({"name": format!("v{i}"), "mountPath": format!("/{i}")});
    object["spec"]["volumes"] = (0..data.len()).map(volume).collect();
    for container in object["spec"]["containers"].as_array_mut().unwrap() {
        container["volumeMounts"] = (0..data.len()).map(mount).collect();
        if container["name"] == "db" {
            container["env"] = json!([{"name": "QUORATE_RESTORE", "value": "load $$(ls)"}]);
        }
    }
    Arc::new(serde_json::from_value(object).unwrap())
}

fn starts(fake: &Fake, name: &str) -> usize {
    fake.state.lock().container_specs.iter().filter(|spec| spec.name == name).count()
}

fn says(outbox: &Outbox, text: &str) -> bool {
    let pods = outbox.batch().map(|batch| batch.pods).unwrap_or_default();
    pods.iter().any(|pod| String::from_utf8_lossy(&pod.status_json).contains(text))
}

#[tokio::test]
async fn hook_repeats_until_it_succeeds() {
    let (mut node, data, live) = (fixture(), restored(), TempDir::new().unwrap());
    node.manager.assign(&[user("p", &["web", "db"], &[&data, &live])]);
    node.until_running(&[HOOK]).await;
    let spec = node.fake.state.lock().container_specs[0].clone();
    assert_eq!(spec.args, ["load $(ls)"]);
    assert!(spec.env.iter().any(|one| one == "QUORATE_RESTORED_CHANGED=/0"));
    assert!(!spec.binds[0].read_only && spec.binds[1].read_only);
    node.fake.exit(HOOK, 3);
    node.until("its output", |_, outbox| says(outbox, "Its output: hello")).await;
    node.until_running(&[HOOK]).await;
    assert_eq!(starts(&node.fake, "web") + starts(&node.fake, "db"), 0);
    node.fake.exit(HOOK, 0);
    node.until_running(&["web", "db"]).await;
    assert!(!restore_marker::exists(data.path()).unwrap());
}

#[tokio::test]
async fn replicas_share_one_hook() {
    let (mut node, data) = (fixture(), restored());
    node.manager.assign(&["a", "b"].map(|name| user(name, &["db"], &[&data])));
    node.until("one waits", |fake, outbox| running(fake, HOOK) && says(outbox, "another pod"))
        .await;
    node.fake.exit(HOOK, 0);
    node.until("both", |fake, _| starts(fake, "db") == 2).await;
    assert_eq!(starts(&node.fake, HOOK), 1);
}

#[tokio::test]
async fn hook_added_later_never_runs() {
    let data = restored();
    for container in ["web", "db"] {
        let mut node = fixture();
        node.manager.assign(&[user(container, &[container], &[&data])]);
        node.until_running(&[container]).await;
        assert_eq!(starts(&node.fake, HOOK), 0);
    }
}

#[tokio::test]
async fn hook_refuses_modified_volume() {
    let (mut node, data) = (fixture(), restored());
    std::fs::write(data.path().join("rows"), "written under release 0.3").unwrap();
    node.manager.assign(&[user("p", &["db"], &[&data])]);
    node.until("refused", |_, outbox| says(outbox, "/0 was modified after its restore")).await;
    assert!(node.fake.state.lock().container_specs.is_empty());
}
