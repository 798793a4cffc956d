use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_dispatcher::NodesService;
use quorate_registry::{Registry, RegistryOptions};
use quorate_serve::auth::Auth;
use quorate_serve::faulty_store::FaultyStore;
use quorate_store::{MemoryStore, SharedStore};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::*;

async fn rest(store: SharedStore) -> Rest {
    let cancel = CancellationToken::new();
    let options = RegistryOptions::default();
    let registry = Registry::start(Arc::clone(&store), options, cancel.clone());
    registry.wait_synced(Duration::from_secs(20)).await.unwrap();
    let auth = Arc::new(Auth::new(registry.clone()));
    let (own, others) = (Arc::clone(&auth), Arc::clone(&store));
    let beat = Duration::from_secs(1);
    let nodes =
        NodesService::new(registry.clone(), own, others, "test".into(), beat, cancel.clone());
    Rest {
        outbound: crate::outbound::Outbound::start(&registry, nodes.shared()),
        registry,
        auth,
        store,
        version: "0.0.0".into(),
        commit: "",
        nodes: nodes.shared(),
        backends: crate::rest::Backends::default(),
        outage: crate::rest::Outage::default(),
        ingress_watches: Arc::default(),
        sessions: Arc::new(Semaphore::new(1)),
        links: Arc::new(Semaphore::new(1)),
        node_logs: Arc::new(Semaphore::new(1)),
        cancel,
    }
}

/// The partitioned master still believes that the last known leader is in place.
#[tokio::test]
async fn partitioned_master_is_live_but_not_ready() {
    let store = FaultyStore::new(MemoryStore::new());
    let rest = rest(store.clone()).await;
    let code = async |path: &str| serve(&rest, path, &Query::default()).await.unwrap().status();
    assert_eq!(code("/readyz").await, StatusCode::OK);
    store.cut_off.store(true, Ordering::Relaxed);
    assert_eq!(code("/readyz/leader").await, StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(code("/livez").await, StatusCode::OK);
}

#[tokio::test]
async fn components_are_unhealthy_without_a_leader() {
    let store = FaultyStore::new(MemoryStore::new());
    let rest = rest(store.clone()).await;
    for (is_cut_off, healthy) in [(false, "True"), (true, "False")] {
        store.cut_off.store(is_cut_off, Ordering::Relaxed);
        let components = rest.components().await;
        assert!(components.iter().all(|one| one["conditions"][0]["status"] == healthy));
    }
}
