use quorate_store::MemoryStore;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{Registry, RegistryOptions, WriteOptions};

#[tokio::test]
async fn stored_cidrs_override_flags_with_warning() {
    let store = MemoryStore::new();
    let master = |cidr: &str| {
        let options = RegistryOptions { service_cidr: cidr.parse().unwrap(), ..Default::default() };
        Registry::start(store.clone(), options, CancellationToken::new())
    };
    let (first, second) = (master("10.1.0.0/16"), master("10.2.0.0/16"));
    first.ensure_system_objects(None).await.unwrap();
    first.service_cidr().await.unwrap();
    let pods: Ipv4Net = "10.3.0.0/16".parse().unwrap();
    first.pod_cidr(pods).await.unwrap();

    let service = json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "web", "namespace": "default"}, "spec": {"ports": [{"port": 80}]}});
    let created = second.create(service, &WriteOptions::default()).await.unwrap().value();
    assert!(created["spec"]["clusterIP"].as_str().unwrap().starts_with("10.1."), "{created}");
    assert_eq!(second.pod_cidr("10.4.0.0/16".parse().unwrap()).await.unwrap(), pods);
    assert_eq!(first.ignored_options(), [""; 0]);
    assert_eq!(
        second.ignored_options(),
        [
            "--pod-cidr=10.4.0.0/16 is ignored: the cluster has 10.3.0.0/16",
            "--service-cidr=10.2.0.0/16 is ignored: the cluster has 10.1.0.0/16"
        ]
    );
}
