use super::*;
use crate::fake::Cluster;

#[tokio::test]
async fn only_hosts_with_a_certificate_are_redirected() {
    let cluster = Cluster::new(0).await;
    let metadata = |name: &str| json!({"namespace": ADDON, "name": name});
    for object in [
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": ADDON}}),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata("tls")}),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata(CONFIG_MAP), "data": {SWITCH: "true"}}),
    ] {
        cluster.create(object).await;
    }
    for (host, secured, secret, class) in [
        ("a.test", "a.test", "tls", ADDON),
        ("b.test", "*.test", "tls", ADDON),
        ("plain.test", "unrouted.test", "tls", ADDON),
        ("pending.test", "pending.test", "missing", ADDON),
        ("nginx.test", "nginx.test", "tls", "nginx"),
    ] {
        let tls = json!([{"hosts": [secured], "secretName": secret}]);
        let ingress = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata(host),
            "spec": {"ingressClassName": class, "tls": tls, "rules": [{"host": host}]},
        });
        cluster.create(ingress).await;
    }
    let context = cluster.context();
    let controller = HttpsRedirects { context: Arc::clone(&context) };
    let reconcile = async || {
        cluster.resync(&controller).await;
        ConfigMap::clone(&context.get::<ConfigMap>(ADDON, CONFIG_MAP).unwrap())
    };
    let mut map = reconcile().await;
    let data = map.data.as_mut().unwrap();
    assert!(data[FILE].contains("(Host(`a.test`) || Host(`b.test`)) && !PathPrefix"), "{data:?}");
    data.insert(SWITCH.to_owned(), "false".to_owned());
    context.update(&map).await.unwrap();
    assert!(!reconcile().await.data.unwrap().contains_key(FILE));
}
