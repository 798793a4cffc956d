use std::time::Duration;

use quorate_store::{Consistency, MemoryStore};

use super::*;

async fn registry() -> Registry {
    let registry = Registry::start(MemoryStore::new(), Default::default(), Default::default());
    registry.wait_synced(Duration::from_secs(20)).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    registry
}

#[tokio::test]
async fn a_pod_has_one_fault_until_that_is_deleted() {
    let registry = registry().await;
    let records = Records(&registry);
    let all = async || {
        registry.sync_cache(Consistency::Linearizable).await.unwrap();
        records.all()
    };
    let fault = v1::Fault { namespace: "default".into(), uid: "u".into(), ..Default::default() };
    let ends_ms = now_ms() + 600_000;
    let state = v1::ActiveFault { fault: Some(fault), ends_ms, ..Default::default() };
    let token = records.create("u", &state).await.unwrap().token;
    let mut found = all().await;
    assert_eq!((found.len(), &found[0].token, &found[0].state), (1, &token, &state));
    assert!(records.create("u", &state).await.is_err());
    records.stop(&mut found[0]).await.unwrap();
    assert!(all().await[0].state.stopping);
    registry.delete(&fault::KIND, "default", "u", &DeleteOptions::default()).await.unwrap();
    assert!(all().await.is_empty());
}

#[tokio::test]
async fn a_zone_admits_only_its_own_nodes() {
    let registry = registry().await;
    let cut = |node: &str, zone: &str, drill: &str| v1::Fault {
        target: node.into(),
        zone: zone.into(),
        drill: drill.into(),
        ..Default::default()
    };
    let (fault, ends_ms) = (Some(cut("n1", "a", "d")), now_ms() + 600_000);
    let state = v1::ActiveFault { fault, ends_ms, user: "ann".into(), ..Default::default() };
    let first = Records(&registry).create(&name_for(None), &state).await.unwrap();
    assert!(first.admits(&cut("n2", "a", "d"), "ann"));
    assert!(!first.admits(&cut("n2", "a", "d"), "bob"));
    for other in [cut("n1", "a", "d"), cut("n2", "b", "d"), cut("n2", "a", "e")] {
        assert!(!first.admits(&other, "ann"), "{other:?}");
    }
}
