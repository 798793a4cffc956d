use anyhow::{Result, ensure};
use quorate_client::{Client, ClientOptions, Config, Difference};
use quorate_client::{WatchOptions, WriteOptions};
use quorate_objects::kinds;
use serde_json::json;

/// Call it with `&Config::infer()?`.
pub async fn run(config: &Config) -> Result<()> {
    let client = Client::from_config(config, ClientOptions::default())?;
    let namespace = config.default_namespace();
    let labels = "example=rust".to_owned();
    let options = WatchOptions { namespace: namespace.into(), labels, ..WatchOptions::default() };
    let mut changes = client.list_watch(&kinds::CONFIG_MAP, options);
    while !matches!(changes.next().await?, Difference::Synced(_)) {}

    let metadata = json!({"namespace": namespace, "name": "rust", "labels": {"example": "rust"}});
    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
    let created = client.create(&manifest, &WriteOptions::default()).await?;
    ensure!(changes.next().await? == Difference::Added(created));

    client.delete(&kinds::CONFIG_MAP, namespace, "rust", &Default::default()).await?;
    ensure!(matches!(changes.next().await?, Difference::Deleted(_)));
    Ok(())
}
