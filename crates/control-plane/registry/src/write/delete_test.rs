use quorate_objects::kinds;
use quorate_store::{Alarm, AlarmKind, Store as _};
use serde_json::json;

use super::*;
use crate::WriteOptions;
use crate::testing::{Fixture, fixture};

#[tokio::test]
async fn full_store_accepts_essential_writes() {
    let Fixture { store, registry, .. } = &fixture().await;
    let (user, leader) = (WriteOptions::default(), WriteOptions::fenced(1));
    let meta = |name: &str| json!({"name": name, "namespace": "full"});
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]});
    let pod =
        |name| json!({"apiVersion": "v1", "kind": "Pod", "metadata": meta(name), "spec": spec});
    let web = |replicas: u32| {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta("web"), "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"a": "b"}},
            "template": {"metadata": {"labels": {"a": "b"}}, "spec": spec}}})
    };
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "full"}});
    for object in [namespace, pod("one"), web(3)] {
        registry.create(object, &user).await.unwrap();
    }
    store.set_alarm(Alarm { member: 1, kind: AlarmKind::NoSpace.into() }, true).await.unwrap();

    for refused in [registry.create(pod("two"), &user).await, registry.update(web(4), &user).await]
    {
        assert!(refused.unwrap_err().to_string().contains("no space"));
    }
    registry.update(web(1), &user).await.unwrap();
    registry.create(pod("replacement"), &leader).await.unwrap();
    let options = DeleteOptions::default();
    for (kind, namespace, name) in [(&kinds::POD, "full", "one"), (&kinds::NAMESPACE, "", "full")] {
        let deleted = registry.delete(kind, namespace, name, &options).await.unwrap();
        assert!(deleted.object.is_deleting());
    }
}
