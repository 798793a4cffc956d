//! Tests of a node that has rebooted and has no leader. They share the manager tests' fixture.

use super::*;

fn secret(value: &str) -> Value {
    json!({"kind": "Secret", "metadata": {"name": "s", "namespace": "default", "uid": "s"},
        "data": {"PASSWORD": value}})
}

/// The same node after a power cut.
fn rebooted(Fixture { fake, folder, objects, manager, .. }: Fixture) -> Fixture {
    drop(manager);
    let file = folder.path().join(quorate_assignments::FILE);
    objects.read().save(&file).unwrap();
    std::fs::remove_dir_all(quorate_node_fs::memory_dir(folder.path()).unwrap()).unwrap();
    for record in fake.records().iter().filter(|record| record.is_running()) {
        fake.exit(&record.container, 255);
    }
    fake.state.lock().container_specs.clear();
    let node = fixture_in(fake, folder);
    *node.objects.write() = Assignments::load(&file).unwrap();
    node
}

#[tokio::test]
async fn containers_inherit_their_variables_until_a_leader_returns() {
    let container = |name: &str| {
        json!({"name": name, "image": "img:1", "args": ["$(PASSWORD)"], "imagePullPolicy": "Always",
            "envFrom": [{"secretRef": {"name": "s", "optional": true}}]})
    };
    let mut object = crate::pods::fake::with_inits("Always", json!([container("i")]));
    let spec = object.spec.as_mut().unwrap();
    spec.containers = parse(json!([container("a"), container("b")]));
    spec.image_pull_secrets = parse(json!([{"name": "s"}]));
    let mut node = fixture();
    confirm(&node.objects, &[secret("b2xk")]);
    node.assign(&object);
    node.until_running(&["i"]).await;
    node.fake.exit("i", 0);
    node.until_running(&["a", "b"]).await;
    node.manager.context.evictions.set_pressure(Default::default(), true);
    sync_pod(&mut node, false).await;
    assert!(node.fake.records().iter().any(|r| r.container == "i"), "it alone has the variables");

    let mut node = rebooted(node);
    node.fake.state.lock().records.retain(|record| record.container != "b");
    node.assign(&object);
    node.until_running(&["i"]).await;
    node.fake.exit("i", 0);
    node.until_status("b waits", |status| status.to_string().contains("no container with")).await;
    node.fake.exit("a", 1);
    node.until_running(&["a"]).await;
    let events = node.outbox.batch().unwrap().events;
    let of_a = events.iter().filter(|event| event.field_path == "spec.containers{a}");
    let reasons: Vec<_> = of_a.map(|event| event.reason.as_str()).collect();
    assert!(reasons.contains(&"Pulled") && !reasons.contains(&"Pulling"), "{reasons:?}");

    confirm(&node.objects, &[secret("bmV3")]);
    node.until_running(&["b"]).await;
    let specs = node.fake.state.lock().container_specs.clone();
    let started: Vec<_> = specs.iter().map(|it| format!("{} {}", it.name, it.args[0])).collect();
    assert_eq!(started, ["i old", "a old", "a old", "b new"]);
}

#[tokio::test]
async fn a_container_that_inherits_its_variables_keeps_its_image() {
    let mut object = crate::pods::fake::with_inits("Always", json!([]));
    object.spec.as_mut().unwrap().containers = parse(json!([{"name": "a", "image": "img:1",
        "imagePullPolicy": "Always", "envFrom": [{"secretRef": {"name": "s"}}]}]));
    let mut node = fixture();
    confirm(&node.objects, &[secret("b2xk")]);
    node.assign(&object);
    node.until_running(&["a"]).await;

    let mut node = rebooted(node);
    node.assign(&object);
    node.until_running(&["a"]).await;
    let events = node.outbox.batch().unwrap().events;
    let of_a = events.iter().filter(|event| event.field_path == "spec.containers{a}");
    let reasons: Vec<_> = of_a.map(|event| event.reason.as_str()).collect();
    assert!(reasons.contains(&"Pulled") && !reasons.contains(&"Pulling"), "{reasons:?}");
}
