use super::super::Selection;
use super::super::testing::{Cluster, assert_warns, changed, object, objects, owned, with_spec};
use super::*;

const SLICE: &str = "endpointslices.discovery.k8s.io/a/web-x";

/// Stores a Service with its allocations.
async fn put_service(cluster: &Cluster, name: &str, uid: &str, host: u8, node_port: u16) {
    let ports = json!([{"port": 80, "nodePort": node_port}]);
    let spec = json!({"type": "NodePort", "clusterIP": format!("10.96.0.{host}"), "ports": ports});
    let (path, service) = (format!("services/{name}"), with_spec(uid, spec));
    for key in service_allocations(&cluster.get(&path).await) {
        cluster.remove(key).await;
    }
    for key in service_allocations(&service) {
        cluster.write(key, format!("/registry/{path}")).await;
    }
    cluster.put(&path, service).await;
}

#[tokio::test]
async fn endpoints_stay_as_the_running_pods_have_them() {
    for uid in [Some("s"), Some("recreated"), None] {
        let cluster = Cluster::new().await;
        cluster.put("services/a/web", with_spec("s", json!({"version": 1}))).await;
        cluster
            .put_all([SLICE, "endpoints/a/web"], |path| owned(with_spec(path, "stale".into()), "s"))
            .await;
        let file = cluster.save();
        cluster.delete_all([SLICE, "endpoints/a/web", "services/a/web"]).await;
        if let Some(uid) = uid {
            cluster.put("services/a/web", with_spec(uid, json!({"version": 2}))).await;
            cluster
                .put_all([SLICE, "endpoints/a/web"], |path| {
                    owned(with_spec(path, "live".into()), uid)
                })
                .await;
        }
        assert_eq!(changed(&cluster.restore(&file).await.unwrap()), [SERVICES]);
        assert_eq!(cluster.get("services/a/web").await["metadata"]["uid"], uid.unwrap_or("s"));
    }
}

#[tokio::test]
async fn endpoints_that_a_user_wrote_roll_back() {
    let cluster = Cluster::new().await;
    cluster.put("services/a/db", object("s")).await;
    cluster.put("endpoints/a/db", object("manual")).await;
    let file = cluster.save();
    cluster.put("endpoints/a/db", owned(object("manual"), "s")).await;
    cluster.restore(&file).await.unwrap();
    assert_eq!(cluster.get("endpoints/a/db").await, object("manual"));
}

#[tokio::test]
async fn a_partial_restore_moves_only_its_own_allocations() {
    let cluster = Cluster::new().await;
    put_service(&cluster, "a/web", "s", 1, 30001).await;
    let file = cluster.save();
    put_service(&cluster, "a/web", "s2", 2, 30002).await;
    put_service(&cluster, "b/other", "o", 3, 30001).await;
    let error = cluster.restore_only(&file, Selection::Namespace("a".into())).await.unwrap_err();
    let expected = "a/web needs the NodePort 30001, which is now allocated to services b/other";
    assert!(error.to_string().contains(expected), "{error}");

    put_service(&cluster, "b/other", "o", 3, 30003).await;
    cluster.restore_only(&file, objects(&["services/a/web"])).await.unwrap();
    for (number, holder) in [(1, Some("a/web")), (2, None), (3, Some("b/other"))] {
        let holder = holder.map(|name| Bytes::from(scope::key(SERVICES, name)));
        for key in [format!("clusterip/10.96.0.{number}"), format!("nodeport/TCP/3000{number}")] {
            assert_eq!(cluster.read(format!("/registry-alloc/{key}")).await, holder, "{key}");
        }
    }
}

#[tokio::test]
async fn a_floating_address_stays_with_the_service_that_has_it_now() {
    let cluster = Cluster::new().await;
    let balanced = |uid: &str| {
        let mut service = with_spec(uid, json!({"type": "LoadBalancer"}));
        let announced = json!({
            "type": quorate_objects::load_balancer::ANNOUNCED,
            "status": "True",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        });
        let address = json!({"ingress": [{"ip": "192.0.2.9"}]});
        service["status"] = json!({"conditions": [announced], "loadBalancer": address});
        service
    };
    cluster.put("services/a/web", balanced("s")).await;
    let file = cluster.save();
    cluster.delete("services/a/web").await;
    cluster.put("services/b/other", balanced("o")).await;
    let response = cluster.restore_only(&file, objects(&["services/a/web"])).await.unwrap();
    assert_warns(&response, "another load balancer address", "a/web");
    assert!(cluster.get("services/a/web").await["status"]["loadBalancer"]["ingress"].is_null());
}
