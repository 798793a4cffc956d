use quorate_proto::v1::{RestoreObject, RestoreSelection};
use quorate_store::{CommandKind, StagedChange, StagedChanges, Store as _};
use serde_json::json;

use super::super::Selection;
use super::super::testing::{
    Cluster, assert_warns, changed, object, objects, owned, put_claim, with_spec,
};
use super::*;

#[tokio::test]
async fn a_deleted_namespace_comes_back_with_its_volumes_and_nothing_else_changes() {
    let cluster = Cluster::new().await;
    let outside = ["namespaces/ab", "configmaps/ab/x", "clusterroles.rbac.authorization.k8s.io/a"];
    cluster.put_all(outside.into_iter().chain(["configmaps/a/x"]), object).await;
    put_claim(&cluster, "a/data", "c", "v").await;
    let file = cluster.save();
    let inside =
        ["namespaces/a", "configmaps/a/x", "persistentvolumeclaims/a/data", "persistentvolumes/v"];
    cluster.delete_all(outside.into_iter().chain(inside)).await;
    cluster.put("configmaps/a/later", object("later")).await;
    cluster.write("app", "new").await;
    let response = cluster.restore_only(&file, Selection::Namespace("a".into())).await.unwrap();
    assert_eq!(changed(&response), ["configmaps", NAMESPACES, CLAIMS, "persistentvolumes"]);
    for path in inside {
        assert!(cluster.get(path).await.is_object(), "{path}");
    }
    for path in outside.into_iter().chain(["configmaps/a/later"]) {
        assert_eq!(cluster.get(path).await, Value::Null, "{path}");
    }
}

#[tokio::test]
async fn an_object_comes_back_with_its_namespace_and_dependents_but_not_its_references() {
    let cluster = Cluster::new().await;
    let pod = json!({"containers": [], "volumes": [{"name": "v", "configMap": {"name": "conf"}}]});
    let paths = ["deployments.apps/a/web", "replicasets.apps/a/web-1", "configmaps/a/conf"];
    cluster.put(paths[0], with_spec("w", json!({"template": {"spec": pod}}))).await;
    cluster.put(paths[1], owned(object("r"), "w")).await;
    cluster.put(paths[2], object("c")).await;
    let file = cluster.save();
    cluster.delete_all(paths.into_iter().chain(["namespaces/a"])).await;
    let response = cluster.restore_only(&file, objects(&paths[..1])).await.unwrap();
    assert_eq!(changed(&response), ["deployments.apps", NAMESPACES, "replicasets.apps"]);
    assert_warns(&response, "restore those too", "configmaps a/conf");
}

#[tokio::test]
async fn an_object_outlives_its_deleted_owner_and_counts_towards_quotas() {
    let cluster = Cluster::new().await;
    cluster.put("ants.example.test/a/one", object("ant")).await;
    cluster.put("secrets/a/key", owned(object("s"), "ant")).await;
    let file = cluster.save();
    cluster.delete_all(["ants.example.test/a/one", "secrets/a/key"]).await;
    cluster.put("resourcequotas/a/q", object("q")).await;
    let response = cluster.restore_only(&file, objects(&["secrets/a/key"])).await.unwrap();
    assert_eq!(cluster.get("secrets/a/key").await, object("s"));
    assert_warns(&response, "without their owner", "a/key");
    assert_warns(&response, "may exceed", "a/q");
}

#[tokio::test]
async fn what_cannot_be_restored_alone_is_refused_with_the_reason() {
    let cluster = Cluster::new().await;
    let crd = format!("{CRDS}/ants.example.test");
    cluster
        .put_all(
            [&crd, "ants.example.test/a/one", "deployments.apps/a/web", "configmaps/b/x"],
            object,
        )
        .await;
    cluster.put("replicasets.apps/a/web-1", owned(object("r"), "deployments.apps/a/web")).await;
    cluster.put("pods/a/web-1-x", owned(object("p"), "r")).await;
    put_claim(&cluster, "a/data", "c", "v").await;
    let file = cluster.save();
    cluster.delete(&crd).await;
    cluster.delete("persistentvolumeclaims/a/data").await;
    put_claim(&cluster, "b/theirs", "c2", "v").await;
    cluster.put("configmaps/a/later", object("later")).await;
    cluster.put("namespaces/b", json!({"metadata": {"deletionTimestamp": "2026"}})).await;
    for (path, reason) in [
        ("configmaps/a/later", "is not in the snapshot"),
        ("nodes/n1", "never roll back"),
        ("pods/a/web-1-x", "is managed by deployments.apps a/web"),
        ("ants.example.test/a/one", "restore crd/ants.example.test first"),
        ("configmaps/b/x", "namespaces b is being deleted"),
        ("persistentvolumeclaims/a/data", "now bound to persistentvolumeclaims b/theirs"),
    ] {
        let error = cluster.restore_only(&file, objects(&[path])).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let error = cluster.restore_only(&file, Selection::Namespace("typo".into())).await.unwrap_err();
    assert!(error.to_string().contains("namespaces typo is not in the snapshot"), "{error}");
}

#[tokio::test]
async fn racing_writes_stay_unless_they_take_an_allocation_of_the_restore() {
    const PORT: &str = "/registry-alloc/nodeport/TCP/30001";
    for (racing, succeeds) in [("/registry/configmaps/b/x", true), ("app", true), (PORT, false)] {
        let cluster = Cluster::new().await;
        let changes = vec![StagedChange { key: PORT.into(), value: Some("ours".into()) }];
        let base = *cluster.store.applied().borrow();
        let mut request = scope::partial_request(base, &changes);
        let (checksum, txns) = StagedChanges { changes }.into_txns();
        request.checksum = checksum;
        for txn in txns {
            cluster.store.txn(txn).await.unwrap();
        }
        cluster.write(racing, "theirs").await;
        let result = cluster.store.propose(CommandKind::Restore(request).into()).await.unwrap();
        assert_eq!(result.into_txn().unwrap().succeeded, succeeds);
        assert_eq!(cluster.read(racing).await.unwrap(), "theirs");
    }
}

#[test]
fn an_empty_or_ambiguous_selection_is_invalid() {
    let named = |name: &str| {
        vec![RestoreObject { resource: "pods".into(), namespace: "a".into(), name: name.into() }]
    };
    let select = |namespace: &str, objects| {
        Selection::try_from(RestoreSelection { namespace: namespace.into(), objects })
    };
    assert_eq!(select("", named("x")).unwrap(), objects(&["pods/a/x"]));
    for (namespace, objects) in
        [("", vec![]), ("a/b", vec![]), ("a", named("x")), ("", named("")), ("", named("x/y"))]
    {
        assert!(matches!(select(namespace, objects), Err(AdminError::Invalid(_))));
    }
}
