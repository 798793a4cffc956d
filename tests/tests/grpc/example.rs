use std::path::Path;

use anyhow::{Result, ensure};
use quorate_client::{Client, ClientOptions, ClusterFile, Difference, Object};
use quorate_client::{WatchOptions, WriteOptions};
use quorate_objects::kinds;
use serde_json::{Value, json};

/// Creates a ConfigMap exactly once, even if a response is lost.
pub async fn create_once(client: &Client, mut manifest: Value) -> Result<Object> {
    let token = json!(format!("{:032x}", rand::random::<u128>()));
    manifest["metadata"]["annotations"]["example.com/request"] = token.clone();
    for _ in 0..5 {
        match client.create(&manifest, &WriteOptions::default()).await {
            Err(error) if error.outcome_unknown() => {}
            Err(error) if error.is_already_exists() => {
                let text = |field: &str| manifest["metadata"][field].as_str().unwrap_or_default();
                let found = client.get(&kinds::CONFIG_MAP, text("namespace"), text("name")).await?;
                let mark = &found.value["metadata"]["annotations"]["example.com/request"];
                ensure!(*mark == token, error);
                return Ok(found);
            }
            result => return Ok(result?),
        }
    }
    anyhow::bail!("the outcome is still unknown")
}

pub async fn run(cluster: &Path) -> Result<()> {
    let client = Client::from_cluster_file(&ClusterFile::load(cluster)?, ClientOptions::default())?;
    let options = WatchOptions { labels: "example=rust".into(), ..WatchOptions::default() };
    let mut changes = client.list_watch(&kinds::CONFIG_MAP, options);
    while !matches!(changes.next().await?, Difference::Synced(_)) {}

    let metadata = json!({"namespace": "default", "name": "rust", "labels": {"example": "rust"}});
    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
    let created = create_once(&client, manifest).await?;
    ensure!(changes.next().await? == Difference::Added(created));

    client.delete(&kinds::CONFIG_MAP, "default", "rust", &Default::default()).await?;
    ensure!(matches!(changes.next().await?, Difference::Deleted(_)));
    Ok(())
}
