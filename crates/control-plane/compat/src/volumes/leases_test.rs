use quorate_controllers::ControllerManager;
use quorate_controllers::fake::{Cluster, bare_pod};
use quorate_objects::storage::SELECTED_NODE;
use quorate_objects::volume_access::{OPERATION_LABEL, REPLACES, claim_volume};
use serde_json::{Value, json};

use super::*;
use crate::volumes::options;

const LEASE: &str = "volume-lease-test";

/// A move that holds the PVC `data` on n1, and has a staging PVC on n2. The pod `next` waits for it.
struct Move {
    cluster: Cluster,
    /// The name of the PV on n1.
    old: Value,
}

impl Move {
    async fn begin(staging_size: &str) -> (Self, ControllerManager) {
        let (cluster, kind) = (Cluster::new(2).await, &kinds::PERSISTENT_VOLUME_CLAIM);
        let leader = cluster.lead_with(options());
        cluster.until("all nodes are ready", |c| c.all_nodes_are("True")).await;
        let uid = cluster.add(&kinds::LEASE, LEASE, json!({"spec": {}})).await.uid().to_owned();
        let owner = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "name": LEASE, "uid": uid});
        let staging = json!({"labels": {OPERATION_LABEL: LEASE}, "ownerReferences": [owner]});
        for (name, size, node, mut metadata) in
            [("data", "1Gi", "n1", json!({})), ("staging", staging_size, "n2", staging)]
        {
            metadata["annotations"] = json!({SELECTED_NODE: node});
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
            cluster.add(kind, name, json!({"metadata": metadata, "spec": spec})).await;
            cluster
                .until("it is bound", |c| c.get(kind, name).unwrap()["status"]["phase"] == "Bound")
                .await;
        }
        let user = |name: &str| {
            let mut pod = bare_pod(name, "a");
            pod["spec"]["volumes"] = json!([claim_volume("data")]);
            pod
        };
        cluster.create(user("user")).await;
        cluster.until("it runs", |c| c.ready() == 1).await;
        cluster
            .change(kind, "data", |claim| claim["metadata"]["annotations"][HOLD] = json!(LEASE))
            .await;
        cluster.create(user("next")).await;
        cluster.until("a new pod is held back", |c| c.dump().contains("is being moved")).await;
        let old = cluster.get(kind, "data").unwrap()["spec"]["volumeName"].clone();
        (Self { cluster, old }, leader)
    }

    async fn commit(&self, claims: &[&str]) {
        let swap = |claim: &&str| json!({"claim": claim, "from": self.old, "staging": "staging"});
        let swaps = claims.iter().map(swap).collect::<Value>().to_string();
        let annotate = |lease: &mut Value| lease["metadata"]["annotations"][SWAP] = json!(swaps);
        self.cluster.change(&kinds::LEASE, LEASE, annotate).await;
    }

    /// Waits until the move has ended, and the held pod runs. Returns whether the PVC has moved.
    async fn has_moved(&self) -> bool {
        let cluster = &self.cluster;
        let volumes = || cluster.registry.cache().list(&kinds::PERSISTENT_VOLUME, None);
        let next = || cluster.get(&kinds::POD, "next").unwrap();
        let is_over = |c: &Cluster| {
            next()["status"]["phase"] == "Running"
                && c.get(&kinds::PERSISTENT_VOLUME_CLAIM, "staging").is_none()
                && volumes().len() == 1
        };
        cluster.until("the move has ended", is_over).await;
        assert_eq!(cluster.get(&kinds::LEASE, LEASE), None);
        let has_moved = self.old != volumes()[0].name();
        assert_eq!(next()["spec"]["nodeName"] == "n2", has_moved);
        has_moved
    }
}

#[tokio::test]
async fn the_next_leader_finishes_a_committed_swap_even_if_it_is_half_done() {
    for is_half_done in [false, true] {
        let (moving, leader) = Move::begin("1Gi").await;
        leader.stop().await.unwrap();
        moving.commit(&["data"]).await;
        let cluster = &moving.cluster;
        let get = |name: &str| cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, name).unwrap();
        let take_over = |volume: &mut Value| {
            volume["spec"]["claimRef"] = json!({"namespace": "default", "name": "data", "uid": get("data")["metadata"]["uid"]});
            volume["metadata"]["annotations"][REPLACES] = moving.old.clone();
        };
        if is_half_done {
            let new = get("staging")["spec"]["volumeName"].as_str().unwrap().to_owned();
            cluster.change(&kinds::PERSISTENT_VOLUME, &new, take_over).await;
        }
        let _leader = cluster.lead_with(options());
        assert!(moving.has_moved().await);
        cluster.until("the old pod is gone", |c| c.get(&kinds::POD, "user").is_none()).await;
    }
}

#[tokio::test]
async fn a_swap_is_all_or_nothing_and_cannot_enlarge_a_pvc() {
    for (size, claims) in [("1Gi", &["data", "deleted"][..]), ("1Ti", &["data"])] {
        let (moving, _leader) = Move::begin(size).await;
        moving.commit(claims).await;
        assert!(!moving.has_moved().await);
    }
}

#[tokio::test]
async fn an_abandoned_move_releases_its_pods() {
    let (moving, _leader) = Move::begin("1Gi").await;
    let shorten = |lease: &mut Value| lease["spec"]["leaseDurationSeconds"] = json!(1);
    moving.cluster.change(&kinds::LEASE, LEASE, shorten).await;
    assert!(!moving.has_moved().await);
}
