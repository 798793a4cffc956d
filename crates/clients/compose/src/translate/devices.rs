//! Devices and GPUs, which the agent passes to Docker.

use quorate_objects::pod_extensions::DEVICES_PREFIX;
use serde_json::{Value, json};

use super::context::push;
use super::service::Builder;
use crate::model::{Device, DeviceRequest};

/// The API's limit.
const MAX_DEVICES: usize = 64;

fn request(request: &DeviceRequest) -> Value {
    let DeviceRequest { driver, count, ids, capabilities, options, location: _ } = request;
    let mut entry = json!({"capabilities": capabilities});
    if ids.is_empty() {
        entry["count"] = json!(count.map_or(-1, i64::from));
    } else {
        entry["ids"] = json!(ids);
    }
    if let Some(driver) = driver {
        entry["driver"] = json!(driver);
    }
    if !options.is_empty() {
        entry["options"] = json!(options);
    }
    entry
}

impl Builder<'_, '_> {
    pub fn devices(
        &mut self,
        devices: &[Device],
        gpus: &[DeviceRequest],
        reserved: &[DeviceRequest],
    ) {
        let requests = || gpus.iter().chain(reserved);
        let places = devices.iter().map(|one| &one.location);
        let places: Vec<_> = places.chain(requests().map(|one| &one.location)).collect();
        let Some(&at) = places.first() else { return };
        if places.len() > MAX_DEVICES {
            let message = format!("a service can have at most {MAX_DEVICES} devices");
            return self.refuse(at, message, "name their directory instead");
        }
        if self.service.deploy.placement.constraints.is_empty() {
            let message = "the service may be placed on a node that lacks the device, and then \
                           does not start";
            self.warn(at, message, "unless all nodes have it, set deploy.placement.constraints");
        }
        let mut all = json!({});
        for Device { source, target, permissions, is_cdi, location: _ } in devices {
            if *is_cdi {
                push(&mut all["requests"], json!({"driver": "cdi", "ids": [source]}));
            } else {
                let path = json!({"source": source, "target": target, "permissions": permissions});
                push(&mut all["paths"], path);
            }
        }
        for one in requests() {
            push(&mut all["requests"], request(one));
        }
        let key = format!("{DEVICES_PREFIX}{}", self.name);
        self.metadata["annotations"][key] = json!(all.to_string());
        // Not mounted. It subjects the pod to every policy that restricts access to the node.
        self.add_volume("hostPath", json!({"path": "/dev", "type": "Directory"}));
    }
}

#[cfg(test)]
#[path = "devices_test.rs"]
mod tests;
