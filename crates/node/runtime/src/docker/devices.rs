//! Converts a container's devices to the Docker Engine API's types. No I/O.

use bollard::models;
use quorate_objects::pod_extensions::{DevicePath, DeviceRequest};

pub(super) fn mapping(device: &DevicePath) -> models::DeviceMapping {
    models::DeviceMapping {
        path_on_host: Some(device.source.clone()),
        path_in_container: Some(device.target.clone()),
        cgroup_permissions: Some(device.permissions.clone()),
    }
}

pub(super) fn request(request: &DeviceRequest) -> models::DeviceRequest {
    let DeviceRequest { driver, count, ids, capabilities, options } = request.clone();
    models::DeviceRequest {
        driver: Some(driver),
        count: Some(count),
        device_ids: Some(ids),
        // Docker takes alternatives, each of which is a list of requirements.
        capabilities: (!capabilities.is_empty()).then(|| vec![capabilities]),
        options: Some(options.into_iter().collect()),
    }
}
