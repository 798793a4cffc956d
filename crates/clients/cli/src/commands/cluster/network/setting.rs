//! The ConfigMap with the cluster's traffic encryption setting.

use quorate_client::{Client, PatchOptions, PatchType, WriteOptions};
use quorate_objects::k8s_openapi::api::core::v1::ConfigMap;
use quorate_objects::kinds;
use quorate_objects::pod_network::{ENCRYPTION_KEY, Encryption, SETTINGS_NAME, SETTINGS_NAMESPACE};
use serde_json::json;

use crate::error::{Result, unless_absent};

pub async fn read(client: &Client) -> Result<Encryption> {
    let map = Box::pin(client.get_as::<ConfigMap>(SETTINGS_NAMESPACE, SETTINGS_NAME)).await;
    Ok(unless_absent(map)?.map_or(Encryption::Off, |map| Encryption::of(Some(&map))))
}

/// Creates the ConfigMap, or changes this one key of it.
pub async fn write(client: &Client, setting: Encryption) -> Result<()> {
    let map = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"namespace": SETTINGS_NAMESPACE, "name": SETTINGS_NAME},
        "data": {ENCRYPTION_KEY: setting.as_str()},
    });
    let (kind, options) = (&kinds::CONFIG_MAP, PatchOptions::default());
    let patch =
        client.patch(kind, SETTINGS_NAMESPACE, SETTINGS_NAME, PatchType::Merge, &map, &options);
    if unless_absent(Box::pin(patch).await)?.is_none() {
        Box::pin(client.create(&map, &WriteOptions::default())).await?;
    }
    Ok(())
}
