use std::path::Path;

use anyhow::{Result, ensure};
use quorate_client::{Client, ClientOptions, ClusterFile, Difference};
use quorate_client::{WatchOptions, WriteOptions};
use quorate_objects::kinds;
use serde_json::json;

pub async fn run(cluster: &Path) -> Result<()> {
    let client = Client::from_cluster_file(&ClusterFile::load(cluster)?, ClientOptions::default())?;
    let options = WatchOptions { labels: "example=rust".into(), ..WatchOptions::default() };
    let mut changes = client.list_watch(&kinds::CONFIG_MAP, options);
    while !matches!(changes.next().await?, Difference::Synced(_)) {}

    let metadata = json!({"namespace": "default", "name": "rust", "labels": {"example": "rust"}});
    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
    let created = client.create(&manifest, &WriteOptions::default()).await?;
    ensure!(changes.next().await? == Difference::Added(created));

    client.delete(&kinds::CONFIG_MAP, "default", "rust", &Default::default()).await?;
    ensure!(matches!(changes.next().await?, Difference::Deleted(_)));
    Ok(())
}
