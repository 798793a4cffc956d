use std::sync::Arc;

use quorate_pki::{Gate, LiveTls};
use quorate_registry::WriteOptions;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::credentials::CredentialOptions;
use crate::credentials::testing::{Master, request, until};

async fn add_token(master: &Master, id: &str) {
    let metadata = json!({"name": format!("bootstrap-token-{id}"), "namespace": "kube-system"});
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": bootstrap_token::TYPE, "metadata": metadata,
    });
    master.registry.create(secret, &WriteOptions::default()).await.unwrap();
}

/// A master of a new cluster over the state of `old`, with the certificates of `files`.
fn restored(old: &Master, files: &Master) -> Arc<Credentials> {
    old.running.cancel();
    files.running.cancel();
    let options =
        CredentialOptions { cluster_id: "restored".into(), ..files.credentials.options.clone() };
    let gate = Gate::new(LiveTls::load(files.dir.path(), "master").unwrap());
    Credentials::new(old.store.clone(), old.registry.clone(), gate, options)
}

#[tokio::test]
async fn a_snapshot_from_another_ca_loses_its_tokens_and_frees_its_nodes() {
    let (old, files) = (Master::start().await, Master::start().await);
    old.add_node("n1").await;
    add_token(&old, "before").await;
    let (new, bundle) = (restored(&old, &files), files.credentials.bundle());
    add_token(&old, "afterw").await;
    std::fs::write(files.dir.path().join(RESTORED_MARKER), "").unwrap();
    assert!(matches!(new.is_unclaimed("n1").await, Err(AdminError::Unavailable(_))));

    tokio::spawn(Arc::clone(&new).run(CancellationToken::new()));
    until(|| !new.is_marked_restored()).await;
    old.registry.sync_cache(Consistency::Linearizable).await.unwrap();
    let secrets = old.registry.cache().list(&kinds::SECRET, None);
    assert_eq!(secrets.iter().map(|it| it.name()).collect::<Vec<_>>(), ["bootstrap-token-afterw"]);
    assert_eq!(new.bundle(), bundle);
    assert!(new.is_unclaimed("n1").await.unwrap());
    new.issue_node("n1", &request(), true).await.unwrap();
    assert!(!new.is_unclaimed("n1").await.unwrap());
}

#[tokio::test]
async fn a_snapshot_from_the_same_ca_keeps_its_nodes_and_revocations() {
    let old = Master::start().await;
    let (superseded, _) = old.join("n1").await;
    old.join("n1").await;
    old.add_node("n1").await;
    let new = restored(&old, &old);
    tokio::spawn(Arc::clone(&new).run(CancellationToken::new()));
    until(|| new.own_trust().is_some()).await;
    assert!(!new.is_unclaimed("n1").await.unwrap());
    assert!(new.require_unrevoked(&old.presented(&superseded).info).await.is_err());
}
