use quorate_objects::kinds;
use serde_json::json;

use super::{IpAddresses, ServiceCidrs};
use crate::fake::Cluster;

#[tokio::test]
async fn only_the_clusters_service_cidr_is_ready() {
    let cluster = Cluster::new(0).await;
    for name in ["kubernetes", "extra"] {
        cluster.add(&kinds::SERVICE_CIDR, name, json!({"spec": {"cidrs": ["192.0.2.0/24"]}})).await;
    }
    let controller = ServiceCidrs { context: cluster.context() };
    for _ in 0..2 {
        cluster.resync(&controller).await;
    }
    let [own, extra] =
        ["kubernetes", "extra"].map(|name| cluster.get(&kinds::SERVICE_CIDR, name).unwrap());
    assert_eq!(own["spec"]["cidrs"], json!(["10.208.0.0/16"]));
    assert_eq!(own["status"]["conditions"][0]["status"], "True");
    assert_eq!(extra["status"]["conditions"][0]["reason"], "NotSupported");
}

#[tokio::test]
async fn each_cluster_ip_has_an_ip_address_while_it_is_allocated() {
    let cluster = Cluster::new(0).await;
    let (allocated, foreign) = ("10.208.0.9", "192.0.2.1");
    for ip in [allocated, foreign] {
        let spec = json!({"parentRef": {"resource": "things", "name": "mine"}});
        cluster.add(&kinds::IP_ADDRESS, ip, json!({"spec": spec})).await;
    }
    let spec = json!({"clusterIP": allocated, "ports": [{"port": 80}]});
    cluster.add(&kinds::SERVICE, "web", json!({"spec": spec})).await;
    let controller = IpAddresses { context: cluster.context() };
    let address = |ip: &str| cluster.get(&kinds::IP_ADDRESS, ip).unwrap_or_default();
    cluster.resync(&controller).await;
    let published = address(allocated);
    assert_eq!(published["spec"]["parentRef"]["name"], "web");
    cluster.resync(&controller).await;
    assert_eq!(address(allocated), published);

    cluster.remove(&kinds::SERVICE, "web").await;
    cluster.resync(&controller).await;
    assert!(address(allocated).is_null() && !address(foreign).is_null());
}
