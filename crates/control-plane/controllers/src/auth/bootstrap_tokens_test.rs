use std::time::Duration;

use quorate_objects::bootstrap_token::{self, BootstrapToken};
use quorate_objects::{kinds, time};

use crate::fake::Cluster;

#[tokio::test]
async fn deletes_only_expired_tokens() {
    let cluster = Cluster::new(0).await;
    let leader = cluster.lead();
    let create = async |id: &str, left: Option<u64>| {
        let expires = left.map(|seconds| time::timestamp() + Duration::from_secs(seconds));
        let token = BootstrapToken { id: id.into(), expires, ..BootstrapToken::default() };
        cluster.create(serde_json::to_value(token.to_secret()).unwrap()).await;
    };
    create("endless", None).await;
    create("long", Some(3600)).await;
    create("short", Some(1)).await;
    let there = |cluster: &Cluster, id: &str| {
        let name = BootstrapToken::name_of(id);
        let cache = cluster.registry.cache();
        cache.get(&kinds::SECRET, bootstrap_token::NAMESPACE, &name).is_some()
    };
    cluster.until("the short one is gone", |c| !there(c, "short")).await;
    assert!(there(&cluster, "endless") && there(&cluster, "long"));
    leader.stop().await.unwrap();
}
