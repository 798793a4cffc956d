//! ConfigMap kind: validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, ratchet};

kind!(ConfigMap {
    singular: "configmap",
    short_names: &["cm"],
    on_restore: RollBack,
    columns: ["NAME", "DATA", "AGE"],
});

impl Typed for ConfigMap {
    fn validate(&self, errors: &mut Errors) {
        let data = self.data.iter().flat_map(|data| data.keys()).map(|key| ("data", key));
        let other = self.binary_data.iter().flat_map(|data| data.keys());
        for (field, key) in data.chain(other.map(|key| ("binaryData", key))) {
            errors.check(format!("{field}[{key}]"), Some(key), names::config_key);
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_unique_keys, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if old.immutable != Some(true) {
            return;
        }
        let unchanged = self.data.iter().flatten().eq(old.data.iter().flatten())
            && self.binary_data.iter().flatten().eq(old.binary_data.iter().flatten());
        if self.immutable != Some(true) || !unchanged {
            errors.forbidden("data", "field is immutable when `immutable` is set");
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let size = self.data.as_ref().map_or(0, |data| data.len())
            + self.binary_data.as_ref().map_or(0, |data| data.len());
        vec![size.to_string()]
    }
}

fn validate_unique_keys(map: &ConfigMap, errors: &mut Errors) {
    let (Some(data), Some(binary)) = (&map.data, &map.binary_data) else { return };
    for key in data.keys().filter(|key| binary.contains_key(*key)) {
        errors.invalid(format!("data[{key}]"), key, "duplicate of key present in binaryData");
    }
}

#[cfg(test)]
#[path = "config_map_test.rs"]
mod tests;
