//! `devices`, `gpus` and `deploy.resources.reservations.devices`.

use super::fields::{Fields, count, string, unique};
use crate::load::Result;
use crate::load::syntax::quote;
use crate::load::tree::{Tree, Value};
use crate::model::{Device, DeviceRequest};

const ALL_PERMISSIONS: &str = "rwm";
const GPU: &str = "gpu";

fn is_permissions(text: &str) -> bool {
    (1..=ALL_PERMISSIONS.len()).contains(&text.len())
        && text.chars().all(|c| ALL_PERMISSIONS.contains(c))
}

/// The `devices` of a service.
pub fn devices(fields: &Fields<'_>) -> Vec<Device> {
    let all = fields.list("devices", |tree| {
        if !tree.is_map() {
            return short(tree);
        }
        fields.nested(tree, |fields| {
            let (target, permissions) = (fields.string("target"), fields.string("permissions"));
            let source = fields.require("source", string)?;
            device(tree, &source, target.as_deref(), permissions.as_deref())
        })
    });
    unique(all, |device| device.target.clone())
}

/// `SOURCE[:TARGET][:PERMISSIONS]`.
fn short(tree: &Tree) -> Result<Device> {
    let text = tree.text()?;
    let parts: Vec<_> = text.splitn(4, ':').collect();
    match parts[..] {
        // The name of a CDI device may have colons.
        [source, ..] if is_cdi_name(source) => device(tree, text, None, None),
        [source] => device(tree, source, None, None),
        [source, last] if is_permissions(last) => device(tree, source, None, Some(last)),
        [source, target] => device(tree, source, Some(target), None),
        [source, target, permissions] => device(tree, source, Some(target), Some(permissions)),
        _ => Err(tree.invalid("device", "write `SOURCE:TARGET` or `SOURCE:TARGET:PERMISSIONS`")),
    }
}

/// `VENDOR/CLASS=NAME`.
fn is_cdi_name(text: &str) -> bool {
    !text.starts_with('/') && text.split_once('=').is_some_and(|(kind, _)| kind.contains('/'))
}

fn device(
    tree: &Tree,
    source: &str,
    target: Option<&str>,
    permissions: Option<&str>,
) -> Result<Device> {
    let (target, permissions) = (target.unwrap_or(source), permissions.unwrap_or(ALL_PERMISSIONS));
    let is_cdi = is_cdi_name(source) && target == source;
    if !is_cdi {
        if !source.starts_with("/dev/") || source.split('/').any(|part| part == "..") {
            let remedy = "use a path below /dev, or a CDI name such as `nvidia.com/gpu=all`";
            return Err(tree.error(format!("{} is not a device", quote(source)), remedy));
        }
        if !target.starts_with('/') {
            let message = format!("cannot create a device at {}", quote(target));
            return Err(tree.error(message, "use an absolute path in the container"));
        }
    }
    if !is_permissions(permissions) {
        let message = format!("{} are not valid permissions", quote(permissions));
        return Err(tree.error(message, "use any of `r`, `w` and `m`"));
    }
    Ok(Device {
        source: source.to_owned(),
        target: target.to_owned(),
        permissions: permissions.to_owned(),
        is_cdi,
        location: tree.at.clone(),
    })
}

/// The `gpus` of a service: `all`, or a list of requests.
pub fn gpus(fields: &Fields<'_>) -> Vec<DeviceRequest> {
    let mut requests = match fields.child("gpus") {
        Some(tree) if matches!(tree.value, Value::Text(_) | Value::Literal { .. }) => {
            let all = match tree.text() {
                Ok("") => return Vec::new(),
                Ok("all") => Ok(DeviceRequest { location: tree.at.clone(), ..Default::default() }),
                _ => Err(tree.invalid("value", "write `all`, or a list such as `[{count: 1}]`")),
            };
            Vec::from_iter(fields.reader.recover(all))
        }
        _ => fields.list("gpus", |tree| fields.nested(tree, request)),
    };
    for request in &mut requests {
        if !request.capabilities.iter().any(|capability| capability == GPU) {
            request.capabilities.push(GPU.to_owned());
        }
    }
    requests
}

/// The `devices` of `deploy.resources.reservations`.
pub fn reservations(fields: &Fields<'_>) -> Vec<DeviceRequest> {
    fields.list("devices", |tree| {
        let request = fields.nested(tree, request)?;
        if request.capabilities.is_empty() {
            return Err(tree.error("`capabilities` is missing", "add it, as in `[gpu]`"));
        }
        Ok(request)
    })
}

fn request(fields: &Fields<'_>) -> Result<DeviceRequest> {
    let amount = |tree: &Tree| match (tree.canonical()?, count(tree)) {
        ("all" | "-1", _) => Ok(None),
        (_, Ok(number @ 1..)) => Ok(Some(number)),
        _ => Err(tree.invalid("number of devices", "write `all`, or a number from 1")),
    };
    let request = DeviceRequest {
        driver: fields.string("driver"),
        count: fields.get("count", amount).flatten(),
        ids: fields.strings("device_ids"),
        capabilities: fields.strings("capabilities"),
        options: fields.dictionary("options"),
        location: fields.tree.at.clone(),
    };
    if fields.tree.get("count").is_some() && !request.ids.is_empty() {
        let message = "`count` and `device_ids` cannot be combined";
        return Err(fields.tree.error(message, "remove one of them"));
    }
    Ok(request)
}
