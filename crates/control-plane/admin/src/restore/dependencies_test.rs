use super::super::testing::{
    Cluster, assert_warns, changed, object, objects, owned, pod, put_claim, with_spec,
};
use super::*;

fn pod_with(uid: &str, owner: &str, volumes: Value) -> Value {
    let mut pod = owned(pod(uid, true), owner);
    pod["spec"]["containers"][0]["name"] = "main".into();
    pod["spec"]["serviceAccountName"] = "web".into();
    pod["spec"]["volumes"] = volumes;
    pod
}

fn mount() -> Value {
    json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})
}

#[tokio::test]
async fn running_pods_keep_what_the_snapshot_lacks_until_they_are_gone() {
    let cluster = Cluster::new().await;
    cluster.put("statefulsets.apps/a/web", object("w")).await;
    let file = cluster.save();
    let needed = ["configmaps/a/conf-2", "secrets/a/key-2", "serviceaccounts/a/web"];
    cluster
        .put_all(needed.into_iter().chain(["configmaps/a/unused"]), |path| {
            owned(object(path), "goes")
        })
        .await;
    cluster.put("ants.example.test/a/owner", object("goes")).await;
    put_claim(&cluster, "a/data", "c", "v").await;
    let volumes = json!([
        {"name": "conf", "configMap": {"name": "conf-2"}},
        {"name": "key", "secret": {"secretName": "key-2"}},
        mount(),
    ]);
    cluster.put("pods/a/web-0", pod_with("p", "w", volumes)).await;

    let response = cluster.restore(&file).await.unwrap();
    assert_warns(&response, "still use them", "persistentvolumeclaims a/data");
    for path in needed {
        assert_eq!(cluster.get(path).await, object(path), "kept, without the deleted owner");
    }
    assert_eq!(cluster.get("configmaps/a/unused").await, Value::Null);

    cluster.delete("pods/a/web-0").await;
    let response = cluster.restore(&file).await.unwrap();
    assert_eq!(changed(&response), ["configmaps", CLAIMS, VOLUMES, SECRETS, ACCOUNTS]);
    assert_eq!(cluster.get("persistentvolumes/v").await["spec"][RECLAIM_POLICY], "Retain");
}

#[tokio::test]
async fn a_running_pod_keeps_its_recreated_volume_and_service_account() {
    let cluster = Cluster::new().await;
    let token = |uid: &str| json!({"metadata": {"uid": "t", "annotations": {ACCOUNT_UID: uid}}});
    cluster.put("statefulsets.apps/a/web", object("w")).await;
    cluster.put("serviceaccounts/a/web", object("sa")).await;
    cluster.put("secrets/a/token", token("sa")).await;
    put_claim(&cluster, "a/data", "c", "old").await;
    let file = cluster.save();
    cluster.delete("secrets/a/token").await;
    cluster.put("serviceaccounts/a/web", object("sa2")).await;
    put_claim(&cluster, "a/data", "c2", "new").await;
    cluster.put("pods/a/web-0", pod_with("p", "w", json!([mount()]))).await;

    let response = cluster.restore(&file).await.unwrap();
    assert_eq!(cluster.get("persistentvolumeclaims/a/data").await["spec"]["volumeName"], "new");
    assert_eq!(cluster.get("secrets/a/token").await, token("sa2"));
    assert_warns(&response, "because pods use them", "a/data");
}

#[tokio::test]
async fn a_recreated_claim_returns_to_a_deleted_volume_only_by_name() {
    let cluster = Cluster::new().await;
    let path = "persistentvolumeclaims/a/data";
    put_claim(&cluster, "a/data", "c", "old").await;
    let file = cluster.save();
    cluster.delete("persistentvolumes/old").await;
    put_claim(&cluster, "a/data", "c2", "new").await;

    for selection in [Selection::Cluster, Selection::Namespace("a".into())] {
        let response = cluster.restore_only(&file, selection).await.unwrap();
        assert!(response.resources.is_empty(), "{:?}", changed(&response));
        assert_warns(&response, "the earlier one is gone", "a/data");
    }

    let response = cluster.restore_only(&file, objects(&[path])).await.unwrap();
    assert_warns(&response, "newest data stays in a released PV", "a/data");
    assert_eq!(cluster.get(path).await["spec"]["volumeName"], "old");
    assert_eq!(cluster.get("persistentvolumes/new").await["spec"][RECLAIM_POLICY], "Retain");
}

#[tokio::test]
async fn a_claim_that_was_pending_stays_bound() {
    let cluster = Cluster::new().await;
    cluster.put("persistentvolumeclaims/a/data", with_spec("c", json!({}))).await;
    let file = cluster.save();
    put_claim(&cluster, "a/data", "c", "v").await;
    assert!(cluster.restore(&file).await.unwrap().resources.is_empty());
}

#[tokio::test]
async fn scaling_a_stateful_set_down_deletes_no_data() {
    let cluster = Cluster::new().await;
    let set = |replicas: i64| {
        let spec = json!({
            "replicas": replicas,
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
        });
        with_spec("w", spec)
    };
    cluster.put("statefulsets.apps/a/db", set(1)).await;
    let file = cluster.save();
    cluster.put("statefulsets.apps/a/db", set(2)).await;
    for name in ["db-0", "db-1"] {
        cluster.put(&format!("pods/a/{name}"), owned(pod(name, true), "w")).await;
        put_claim(&cluster, &format!("a/data-{name}"), &format!("claim-{name}"), name).await;
    }
    cluster.restore_only(&file, objects(&["statefulsets.apps/a/db"])).await.unwrap();
    assert_eq!(cluster.get("persistentvolumes/db-0").await["spec"][RECLAIM_POLICY], "Delete");
    assert_eq!(cluster.get("persistentvolumes/db-1").await["spec"][RECLAIM_POLICY], "Retain");
}

#[tokio::test]
async fn volume_backups_and_their_requests_do_not_roll_back() {
    let cluster = Cluster::new().await;
    let (path, destination) =
        ("persistentvolumeclaims/a/data", "secrets/kube-system/quorate-volume-backup");
    cluster.put("namespaces/kube-system", object("system")).await;
    put_claim(&cluster, "a/data", "c", "v").await;
    let mut claim = cluster.get(path).await;
    claim["metadata"]["annotations"] = json!({HOLD: "restore", RESTORE: "{}", "note": "old"});
    cluster.put(path, claim.clone()).await;
    let file = cluster.save();
    claim["metadata"]["annotations"] = json!({STATUS: "{}", "note": "new"});
    cluster.put(path, claim).await;
    cluster.put(destination, object("d")).await;

    cluster.restore(&file).await.unwrap();
    let expected = json!({STATUS: "{}", "note": "old"});
    assert_eq!(cluster.get(path).await["metadata"]["annotations"], expected);
    assert_eq!(cluster.get(destination).await, object("d"));
}

#[tokio::test]
async fn a_later_release_stays_with_what_it_names() {
    let cluster = Cluster::new().await;
    let file = cluster.save();
    let service = json!({"files": [{"kind": "Secret", "name": "named"}]});
    let mut release = with_spec("r", json!({"services": [service]}));
    release["metadata"]["namespace"] = "a".into();
    cluster.put("releases.quorate.dev/a/shop", release.clone()).await;
    cluster.put_all(["secrets/a/named", "secrets/a/unused"], object).await;
    cluster.restore(&file).await.unwrap();
    assert_eq!(cluster.get("releases.quorate.dev/a/shop").await, release);
    assert_eq!(cluster.get("secrets/a/named").await, object("secrets/a/named"));
    assert_eq!(cluster.get("secrets/a/unused").await, Value::Null);
}
