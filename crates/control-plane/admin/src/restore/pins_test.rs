use super::super::testing::{Cluster, assert_warns, changed, object, put_claim, with_spec};
use super::*;

#[tokio::test]
async fn a_service_from_before_its_pin_stays_on_the_node_of_its_directory() {
    let cluster = Cluster::new().await;
    let services = [("db", "shop", "/srv/db"), ("web", "shop", "/srv/web"), ("x", "x", "/srv/db")];
    for (name, project, path) in services {
        let spec = json!({"volumes": [{"name": "data", "hostPath": {"path": path}}]});
        let template = json!({"metadata": {"labels": {PROJECT_LABEL: project}}, "spec": spec});
        let deployment = with_spec(name, json!({"template": template}));
        cluster.put(&format!("deployments.apps/a/{name}"), deployment).await;
    }
    let file = cluster.save();
    for (name, ..) in services {
        cluster.delete(&format!("deployments.apps/a/{name}")).await;
    }
    let (labels, annotations) = (json!({PROJECT_LABEL: "shop"}), json!({PINNED_PATH: "/srv/db"}));
    let metadata = json!({"uid": "p", "name": "pin", "labels": labels, "annotations": annotations});
    cluster.put("persistentvolumeclaims/a/pin", json!({"metadata": metadata})).await;

    assert_eq!(changed(&cluster.restore(&file).await.unwrap()), [DEPLOYMENTS]);
    for (name, ..) in services {
        let deployment = cluster.get(&format!("deployments.apps/a/{name}")).await;
        let added = &deployment["spec"]["template"]["spec"]["volumes"][1];
        assert_eq!(added["persistentVolumeClaim"]["claimName"] == "pin", name == "db", "{name}");
    }
    assert!(cluster.restore(&file).await.unwrap().resources.is_empty());
}

#[tokio::test]
async fn a_project_newer_than_the_snapshot_keeps_its_volumes() {
    let cluster = Cluster::new().await;
    let file = cluster.save();
    cluster.put("namespaces/shop", object("shop")).await;
    put_claim(&cluster, "shop/db", "c", "v").await;
    let mut claim = cluster.get("persistentvolumeclaims/shop/db").await;
    claim["metadata"]["labels"] = json!({PROJECT_LABEL: "shop"});
    cluster.put("persistentvolumeclaims/shop/db", claim).await;
    cluster.put("configmaps/shop/settings", object("s")).await;

    let response = cluster.restore(&file).await.unwrap();
    assert_eq!(changed(&response), ["configmaps"]);
    assert_warns(&response, "volumes of Compose projects", "db");
    assert_warns(&response, "namespaces that the snapshot lacks", "shop");
}
