//! The ConfigMap with the cluster's traffic encryption setting.

use quorate_client::{Client, PatchOptions, PatchType, WriteOptions};
use quorate_objects::k8s_openapi::api::core::v1::ConfigMap;
use quorate_objects::kinds;
use quorate_objects::pod_network::{ENCRYPTION_KEY, Encryption, SETTINGS_NAME, SETTINGS_NAMESPACE};
use serde_json::json;

use crate::error::Result;

pub async fn read(client: &Client) -> Result<Encryption> {
    match Box::pin(client.get_as::<ConfigMap>(SETTINGS_NAMESPACE, SETTINGS_NAME)).await {
        Ok(map) => Ok(Encryption::of(Some(&map))),
        Err(error) if error.is_not_found() => Ok(Encryption::Off),
        Err(error) => Err(error.into()),
    }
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
    match Box::pin(patch).await {
        Ok(_) => Ok(()),
        Err(error) if error.is_not_found() => {
            Box::pin(client.create(&map, &WriteOptions::default())).await?;
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}
