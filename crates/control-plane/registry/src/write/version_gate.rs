//! Refusal of fields and values that masters of the previous release would drop or misread, as long
//! as the cluster can be rolled back to them.

use quorate_objects::Kind;
use quorate_objects::own::{cluster_config, operation};
use quorate_store::Feature;
use serde_json::Value;

use crate::error::RegistryError;
use crate::registry::Registry;

/// The fields of the ClusterConfig's spec that release 0.4 knows.
const SETTINGS_OF_VERSION_4: [&str; 2] = ["acme", "encryptPodNetwork"];

impl Registry {
    pub(super) async fn check_version(
        &self,
        kind: &Kind,
        new: &Value,
    ) -> Result<(), RegistryError> {
        let Some((what, feature)) = gated_use(kind, &new["spec"]) else { return Ok(()) };
        let store = &self.inner.store;
        let version = || store.status().cluster_version;
        if !feature.is_enabled(version()) {
            // This master may not have applied the finalization yet.
            store.read_revision().await?;
        }
        if feature.is_enabled(version()) {
            return Ok(());
        }
        Err(RegistryError::BadRequest(format!(
            "{what} needs cluster version {}, and the cluster has {}; upgrade all masters, and run \
             `quorate upgrade finalize`",
            feature.since(),
            version()
        )))
    }
}

fn gated_use(kind: &Kind, spec: &Value) -> Option<(String, Feature)> {
    if *kind == operation::KIND {
        return (spec["type"] == "Reboot").then(|| ("spec.type Reboot".into(), Feature::Reboots));
    }
    let mut fields = spec.as_object().filter(|_| *kind == cluster_config::KIND)?.iter();
    let (name, _) = fields.find(|(name, value)| {
        !value.is_null() && !SETTINGS_OF_VERSION_4.contains(&name.as_str())
    })?;
    Some((format!("spec.{name}"), Feature::Settings))
}

#[cfg(test)]
#[path = "version_gate_test.rs"]
mod tests;
