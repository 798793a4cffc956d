//! StorageClass kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::storage::v1::StorageClass;

use crate::domain::storage;
use crate::error::Errors;
use crate::kind::{Column, Kind, Ops, Typed};
use crate::validation::{names, pod_spec, ratchet};
use crate::values::time;

/// StorageClass.
pub static KIND: Kind = Kind {
    group: "storage.k8s.io",
    version: "v1",
    kind: "StorageClass",
    plural: "storageclasses",
    singular: "storageclass",
    short_names: &["sc"],
    categories: &[],
    namespaced: false,
    has_status: false,
    selectable: &[],
    columns: &[
        Column::new("NAME"),
        Column::new("PROVISIONER"),
        Column::new("RECLAIMPOLICY"),
        Column::new("VOLUMEBINDINGMODE"),
        Column::new("ALLOWVOLUMEEXPANSION"),
        Column::new("AGE"),
    ],
    ops: Ops::of::<StorageClass>(),
};

impl Typed for StorageClass {
    fn kind() -> &'static Kind {
        &KIND
    }

    fn set_defaults(&mut self) {
        pod_spec::default_text(&mut self.reclaim_policy, "Delete");
        pod_spec::default_text(&mut self.volume_binding_mode, "Immediate");
    }

    fn validate(&self, errors: &mut Errors) {
        if self.provisioner.is_empty() {
            errors.required("provisioner", "");
        }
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
                errors.push(crate::FieldError::forbidden(field, forbidden));
            }
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_provisioner, errors);
    }

    fn cells(&self, now: Timestamp) -> Vec<String> {
        let name = self.metadata.name.clone().unwrap_or_default();
        let default = storage::is_default(self);
        vec![
            if default { format!("{name} (default)") } else { name },
            self.provisioner.clone(),
            self.reclaim_policy.clone().unwrap_or_default(),
            self.volume_binding_mode.clone().unwrap_or_default(),
            self.allow_volume_expansion.unwrap_or(false).to_string(),
            time::age_of(self.metadata.creation_timestamp.as_ref(), now),
        ]
    }
}

fn validate_provisioner(class: &StorageClass, errors: &mut Errors) {
    if !class.provisioner.is_empty()
        && let Err(message) = names::label_key(&class.provisioner.to_ascii_lowercase())
    {
        errors.invalid("provisioner", &class.provisioner, message);
    }
}

#[cfg(test)]
#[path = "storage_class_test.rs"]
mod tests;
