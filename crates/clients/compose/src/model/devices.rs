//! Devices and GPUs.

use std::collections::BTreeMap;

use crate::Location;

/// An entry of `devices`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// A path below `/dev` on the node, or the name of a CDI device.
    pub source: String,
    /// The absolute path in the container.
    pub target: String,
    /// Any of `r`, `w` and `m`.
    pub permissions: String,
    /// Whether `source` is a name of the Container Device Interface, such as `nvidia.com/gpu=all`.
    pub is_cdi: bool,
    pub location: Location,
}

/// An entry of `gpus` or of `deploy.resources.reservations.devices`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceRequest {
    /// Docker's device driver.
    pub driver: Option<String>,
    /// How many devices; `None` means all, or those of `ids`.
    pub count: Option<u32>,
    /// `device_ids`.
    pub ids: Vec<String>,
    /// What the driver must offer, such as `gpu`.
    pub capabilities: Vec<String>,
    pub options: BTreeMap<String, String>,
    pub location: Location,
}
