//! Restore in place of one namespace. That of the whole cluster would also undo the clients' writes,
//! which the checkers must find.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use quorate_client::{Client, DeleteOptions, ListOptions, WriteOptions, v1};
use quorate_objects::kinds::CONFIG_MAP;
use serde_json::{Value, json};

use super::repeat;
use crate::cluster::Cluster;

const LABEL: &str = "restored";

/// The value of each ConfigMap, by name.
type Contents = BTreeMap<String, Value>;

/// A namespace that has changed since its snapshot.
pub(super) struct Damaged {
    namespace: String,
    snapshot: PathBuf,
    saved: Contents,
    changed: Contents,
}

/// Fills a new namespace and takes a snapshot. Then changes, deletes and adds one object each. No
/// write is repeated, because its first attempt could take effect after the restore.
pub(super) async fn prepare(cluster: &Cluster, client: &Client, number: usize) -> Result<Damaged> {
    let (namespace, options) = (format!("restored-{number}"), WriteOptions::default());
    let config_map = |name: &str, value: &str| {
        let metadata = json!({"name": name, "namespace": namespace, "labels": {LABEL: ""}});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": value}})
    };
    let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    client.create(&object, &options).await?;
    let mut changed = client.create(&config_map("changed", "old"), &options).await?.value;
    client.create(&config_map("deleted", "old"), &options).await?;
    let saved = contents(client, &namespace).await?;

    let (mut chunks, mut bytes) = (client.snapshot(false).await?, Vec::new());
    while let Some(chunk) = chunks.message().await? {
        bytes.extend_from_slice(&chunk.data);
    }
    let snapshot = cluster.workstation.directory().join(&namespace);
    std::fs::write(&snapshot, bytes)?;

    changed["data"]["value"] = "new".into();
    client.update(&changed, &options).await?;
    client.delete(&CONFIG_MAP, &namespace, "deleted", &DeleteOptions::default()).await?;
    client.create(&config_map("added", "new"), &options).await?;
    let changed = contents(client, &namespace).await?;
    Ok(Damaged { namespace, snapshot, saved, changed })
}

impl Damaged {
    /// Restores the namespace. An attempt that fails must have restored all of it or nothing.
    pub(super) async fn restore(self, client: &Client) -> Result<()> {
        let selection =
            v1::RestoreSelection { namespace: self.namespace.clone(), objects: Vec::new() };
        let found = repeat("a namespace is restored", async || {
            let restored = client.restore_selected(&self.snapshot, selection.clone(), false).await;
            let found = contents(client, &self.namespace).await?;
            match restored {
                Err(error) if found == self.changed => Err(error.into()),
                _ => Ok(found),
            }
        })
        .await?;
        ensure!(found == self.saved, "a restore left {found:?} instead of {:?}", self.saved);
        Ok(())
    }
}

async fn contents(client: &Client, namespace: &str) -> Result<Contents> {
    let (namespace, labels) = (namespace.to_owned(), LABEL.to_owned());
    let options = ListOptions { namespace, labels, ..ListOptions::default() };
    let items = client.list(&CONFIG_MAP, &options).await?.items.into_iter();
    Ok(items.map(|object| (object.name, object.value["data"]["value"].clone())).collect())
}
