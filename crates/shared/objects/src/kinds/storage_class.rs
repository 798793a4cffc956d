//! StorageClass kind: defaults, validation and table columns.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::storage::v1::StorageClass;

use crate::domain::storage;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, pod_spec, ratchet};

const MAX_PARAMETERS: usize = 512;
const MAX_PARAMETER_BYTES: usize = 256 * 1024;

kind!(StorageClass {
    singular: "storageclass",
    short_names: &["sc"],
    on_restore: RollBack,
    columns: [
        "NAME",
        "PROVISIONER",
        "RECLAIMPOLICY",
        "VOLUMEBINDINGMODE",
        "ALLOWVOLUMEEXPANSION",
        "AGE"
    ],
});

impl Typed for StorageClass {
    fn set_defaults(&mut self) {
        pod_spec::default_text(&mut self.reclaim_policy, "Delete");
        self.volume_binding_mode.get_or_insert_with(|| "Immediate".into());
    }

    fn validate(&self, errors: &mut Errors) {
        errors.not_empty("provisioner", &self.provisioner);
        errors.one_of("reclaimPolicy", self.reclaim_policy.as_deref(), &["Delete", "Retain"]);
        errors.one_of(
            "volumeBindingMode",
            self.volume_binding_mode.as_deref(),
            &["Immediate", "WaitForFirstConsumer"],
        );
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let forbidden = "updates to this field are forbidden";
        for (field, changed) in [
            ("provisioner", self.provisioner != old.provisioner),
            ("reclaimPolicy", self.reclaim_policy != old.reclaim_policy),
            ("parameters", !self.parameters.iter().flatten().eq(old.parameters.iter().flatten())),
            ("volumeBindingMode", self.volume_binding_mode != old.volume_binding_mode),
        ] {
            if changed {
                errors.forbidden(field, forbidden);
            }
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn name_cell(&self) -> String {
        let name = self.metadata.name.clone().unwrap_or_default();
        if storage::is_default(self) { format!("{name} (default)") } else { name }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![
            self.provisioner.clone(),
            self.reclaim_policy.clone().unwrap_or_default(),
            self.volume_binding_mode.clone().unwrap_or_default(),
            self.allow_volume_expansion.unwrap_or(false).to_string(),
        ]
    }
}

/// Rules that stored classes may violate.
fn validate_ratcheted(class: &StorageClass, errors: &mut Errors) {
    if !class.provisioner.is_empty()
        && let Err(message) = names::label_key(&class.provisioner.to_ascii_lowercase())
    {
        errors.invalid("provisioner", &class.provisioner, message);
    }
    validate_parameters(class.parameters.as_ref(), errors);
    for (key, message) in storage::parameter_errors(class) {
        errors.forbidden(format!("parameters[{key}]"), message);
    }
    validate_topologies(class, errors);
}

/// Checks the parameters that a class passes to its driver.
pub(super) fn validate_parameters(all: Option<&BTreeMap<String, String>>, errors: &mut Errors) {
    let parameters = || all.into_iter().flatten();
    errors.at_most("parameters", parameters().count(), MAX_PARAMETERS);
    let size = parameters().map(|(key, value)| key.len() + value.len()).sum();
    errors.max_bytes("parameters", size, MAX_PARAMETER_BYTES);
    if parameters().any(|(key, _)| key.is_empty()) {
        errors.invalid("parameters", "", "a key must not be empty");
    }
}

fn validate_topologies(class: &StorageClass, errors: &mut Errors) {
    let mut terms = BTreeSet::new();
    for (index, term) in class.allowed_topologies.iter().flatten().enumerate() {
        let path = format!("allowedTopologies[{index}].matchLabelExpressions");
        let mut keys = BTreeMap::new();
        for (index, expression) in term.match_label_expressions.iter().flatten().enumerate() {
            let at = |field: &str| format!("{path}[{index}].{field}");
            errors.check(at("key"), Some(&expression.key), names::label_key);
            let values: BTreeSet<_> = expression.values.iter().collect();
            if values.is_empty() {
                errors.required(at("values"), "");
            } else if values.len() < expression.values.len() {
                errors.duplicate(at("values"), &expression.values);
            }
            if keys.insert(&expression.key, values).is_some() {
                errors.duplicate(at("key"), &expression.key);
            }
        }
        if keys.is_empty() {
            errors.required(path, "");
        } else if !terms.insert(keys) {
            errors.duplicate(path, term);
        }
    }
}

#[cfg(test)]
#[path = "storage_class_test.rs"]
mod tests;
