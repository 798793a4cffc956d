//! CSIStorageCapacity kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::storage::v1::CSIStorageCapacity;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::selector;
use crate::validation::names;
use crate::values::quantity::{self, Quantity};

kind!(CSIStorageCapacity {
    singular: "csistoragecapacity",
    // It says what CSI drivers have found.
    on_restore: Keep,
    columns: ["NAME", "STORAGECLASSNAME", "CAPACITY"],
});

impl Typed for CSIStorageCapacity {
    fn set_defaults(&mut self) {
        self.capacity
            .iter_mut()
            .chain(&mut self.maximum_volume_size)
            .for_each(quantity::canonicalize);
    }

    fn validate(&self, errors: &mut Errors) {
        if let Some(topology) = &self.node_topology {
            selector::validate(topology, "nodeTopology", errors);
        }
        let class = self.storage_class_name.as_str();
        errors.check("storageClassName", Some(class), names::dns1123_subdomain);
        for (path, size) in
            [("capacity", &self.capacity), ("maximumVolumeSize", &self.maximum_volume_size)]
        {
            let Some(size) = size else { continue };
            match Quantity::parse(&size.0) {
                // Kubernetes accepts a negative maximum.
                Ok(parsed) if parsed.is_negative() && path == "capacity" => {
                    errors.invalid(path, &size.0, "must be greater than or equal to 0");
                }
                Ok(_) => {}
                Err(error) => errors.invalid(path, &size.0, error.to_string()),
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("nodeTopology", &self.node_topology, &old.node_topology);
        errors.immutable("storageClassName", &self.storage_class_name, &old.storage_class_name);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![
            self.storage_class_name.clone(),
            self.capacity.as_ref().map_or_else(|| "<unset>".to_owned(), |size| size.0.clone()),
        ]
    }
}
