use quorate_store::{Member, Store as _, StoreError};

use super::MOVED;
use crate::tests::cluster_test::{Cluster, free_address, holds};

async fn update(cluster: &Cluster, via: usize, id: u64, url: &str) -> Result<Member, StoreError> {
    let url = url.to_owned();
    cluster.store(via).member_update(id, url, String::new()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replication_follows_updated_peer_url() {
    let (mut cluster, leader, moved) = Cluster::elected(|_| {}).await;
    let third = 3 - leader - moved;
    let id = cluster.store(moved).id();
    cluster.put(moved, "before", "1").await.unwrap();

    let taken = update(&cluster, third, id, &cluster.members[third].peer_url).await;
    assert!(matches!(taken, Err(StoreError::MemberExists(_))), "{taken:?}");
    let malformed = update(&cluster, third, id, "127.0.0.1:1").await;
    assert!(matches!(malformed, Err(StoreError::Invalid(_))), "{malformed:?}");

    cluster.kill(moved);
    let url = format!("http://{}", free_address());
    let member = update(&cluster, third, id, &url).await.unwrap();
    assert_eq!((member.peer_url.as_str(), member.learner), (url.as_str(), false));
    assert_eq!(member.client_url, cluster.members[moved].client_url);
    cluster.members[moved].peer_url = url;
    cluster.restart(moved).await;
    cluster.put(leader, "after", "2").await.unwrap();
    cluster.equal_hashes().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_master_publishes_new_address() {
    let mut cluster = Cluster::empty("http", |_| {});
    cluster.members.truncate(1);
    cluster.nodes.truncate(1);
    cluster.restart(0).await;
    cluster.leader().await;
    cluster.shut_down(0).await;

    let url = format!("http://{}", free_address());
    cluster.members[0].peer_url.clone_from(&url);
    let marker = cluster.data_dir(0).join(MOVED);
    std::fs::write(&marker, "").unwrap();
    cluster.restart(0).await;
    holds("the new URL is published", || {
        let members = cluster.store(0).status().members;
        members.iter().any(|m| m.member.peer_url == url) && !marker.exists()
    })
    .await;
    cluster.stop().await;
}
