//! VolumeAttributesClass kind: validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::storage::v1::VolumeAttributesClass;

use super::storage_class::validate_parameters;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names;

kind!(VolumeAttributesClass {
    singular: "volumeattributesclass",
    short_names: &["vac"],
    on_restore: RollBack,
    columns: ["NAME", "DRIVERNAME", "AGE"],
});

impl Typed for VolumeAttributesClass {
    fn validate(&self, errors: &mut Errors) {
        let rule = |name: &str| names::label_key(&name.to_ascii_lowercase());
        errors.required_name("driverName", &self.driver_name, rule);
        if self.parameters.iter().flatten().next().is_none() {
            errors.required("parameters", "must contain at least one key/value pair");
        }
        validate_parameters(self.parameters.as_ref(), errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        for (field, changed) in [
            ("driverName", self.driver_name != old.driver_name),
            ("parameters", self.parameters != old.parameters),
        ] {
            if changed {
                errors.forbidden(field, "updates to this field are forbidden");
            }
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![self.driver_name.clone()]
    }
}
