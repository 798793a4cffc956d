//! CSINode kind: validation and table columns.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver};

use super::csi_driver::validate_driver_name;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names;

const MAX_NODE_ID_BYTES: usize = 256;

kind!(CSINode {
    singular: "csinode",
    // It says what CSI drivers have done.
    on_restore: Keep,
    columns: ["NAME", "DRIVERS", "AGE"],
});

impl Typed for CSINode {
    fn validate(&self, errors: &mut Errors) {
        let mut seen = BTreeSet::new();
        for (index, driver) in self.spec.drivers.iter().enumerate() {
            let path = format!("spec.drivers[{index}]");
            validate_driver(driver, &path, errors);
            if !seen.insert(&driver.name) {
                errors.duplicate(format!("{path}.name"), &driver.name);
            }
        }
        if self.status.as_ref().is_some_and(|status| status.storage_health.is_some()) {
            errors.forbidden("status.storageHealth", "is not supported");
        }
    }

    /// Drivers may be added and removed, but not changed.
    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let known: BTreeMap<&str, &CSINodeDriver> =
            old.spec.drivers.iter().map(|driver| (driver.name.as_str(), driver)).collect();
        for (index, driver) in self.spec.drivers.iter().enumerate() {
            if let Some(&before) = known.get(driver.name.as_str()) {
                errors.immutable(format!("spec.drivers[{index}]"), driver, before);
            }
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![self.spec.drivers.len().to_string()]
    }
}

fn validate_driver(driver: &CSINodeDriver, path: &str, errors: &mut Errors) {
    let at = |field: &str| format!("{path}.{field}");
    validate_driver_name(&driver.name, &at("name"), errors);
    errors.not_empty(at("nodeID"), &driver.node_id);
    errors.max_bytes(at("nodeID"), driver.node_id.len(), MAX_NODE_ID_BYTES);
    let count = driver.allocatable.as_ref().and_then(|allocatable| allocatable.count);
    errors.non_negative(at("allocatable.count"), count.map(i64::from));
    let mut seen = BTreeSet::new();
    for key in driver.topology_keys.iter().flatten() {
        errors.check(at("topologyKeys"), Some(key.as_str()), names::label_key);
        if !seen.insert(key) {
            errors.duplicate(at("topologyKeys"), key);
        }
    }
}
