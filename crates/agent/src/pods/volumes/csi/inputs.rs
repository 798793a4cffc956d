//! Collects what a driver needs to mount a volume: its attachment, attributes, Secrets and tokens.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, Pod, SecretReference, ServiceAccountTokenProjection,
};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use quorate_assignments::Assignments;
use quorate_csi::{MountInputs, Strings, VolumeKind};
use quorate_objects::{csi, time};
use serde_json::{Map, Value, json};

use super::error::CsiVolumeError;
use super::source::{Origin, Source};
use crate::pods::context::Context;
use crate::pods::env;

/// The prefix of the attributes that describe the pod.
const PREFIX: &str = "csi.storage.k8s.io";

/// # Errors
/// If the volume cannot be mounted yet. The message says what is missing.
pub(super) async fn collect(
    context: &Context,
    pod: &Pod,
    source: &Source,
) -> Result<MountInputs, CsiVolumeError> {
    let driver = context.objects.read().csi_driver(&source.volume.driver);
    let spec = driver.map(|driver| driver.spec.clone());
    check_lifecycle(spec.as_ref(), source)?;
    let mut inputs = match &source.origin {
        Origin::Persistent(binding) => {
            let csi = &binding.csi;
            let attached = attachment(&context.objects.read(), csi, &context.node_name)?;
            MountInputs {
                stage_attributes: strings(csi.volume_attributes.as_ref()),
                stage_secrets: secret(context, csi.node_stage_secret_ref.as_ref())?,
                publish_secrets: secret(context, csi.node_publish_secret_ref.as_ref())?,
                ..attached
            }
        }
        Origin::Inline(inline) => {
            let reference = inline.node_publish_secret_ref.as_ref().map(|local| SecretReference {
                name: Some(local.name.clone()),
                namespace: pod.metadata.namespace.clone(),
            });
            MountInputs {
                stage_attributes: strings(inline.volume_attributes.as_ref()),
                publish_secrets: secret(context, reference.as_ref())?,
                ..MountInputs::default()
            }
        }
    };
    inputs.publish_attributes.clone_from(&inputs.stage_attributes);
    let Some(spec) = spec else { return Ok(inputs) };
    if spec.pod_info_on_mount == Some(true) {
        inputs.publish_attributes.extend(pod_info(pod, source));
    }
    if let Some(tokens) = Box::pin(tokens(context, pod, &spec)).await? {
        let place = if spec.service_account_token_in_secrets == Some(true) {
            &mut inputs.publish_secrets
        } else {
            &mut inputs.publish_attributes
        };
        place.insert(format!("{PREFIX}/serviceAccount.tokens"), tokens);
    }
    Ok(inputs)
}

/// Inline volumes need the driver's consent, because any pod's author chooses their attributes.
fn check_lifecycle(spec: Option<&CSIDriverSpec>, source: &Source) -> Result<(), CsiVolumeError> {
    let is_inline = source.volume.kind == VolumeKind::Inline;
    let wanted = if is_inline { "Ephemeral" } else { "Persistent" };
    let modes = spec.and_then(|spec| spec.volume_lifecycle_modes.as_deref()).unwrap_or_default();
    if modes.iter().any(|mode| mode == wanted) || (modes.is_empty() && !is_inline) {
        return Ok(());
    }
    let driver = &source.volume.driver;
    Err(CsiVolumeError::Lifecycle { driver: driver.to_owned(), wanted })
}

/// The inputs that come from the volume's VolumeAttachment, if its driver needs one.
pub(super) fn attachment(
    assignments: &Assignments,
    source: &CSIPersistentVolumeSource,
    node: &str,
) -> Result<MountInputs, CsiVolumeError> {
    // While the agent was down, the volume may have moved to another node.
    if !assignments.is_confirmed() {
        return Err(CsiVolumeError::Unconfirmed);
    }
    if !csi::needs_attachment(assignments.csi_driver(&source.driver).as_deref()) {
        return Ok(MountInputs::default());
    }
    let name = csi::attachment_name(source, node);
    let found = assignments.volume_attachment(&name).filter(|found| csi::is_attached(found));
    let found = found.ok_or(CsiVolumeError::NotAttached { name })?;
    let metadata = found.status.as_ref().and_then(|status| status.attachment_metadata.as_ref());
    Ok(MountInputs {
        attachment: found.metadata.uid.clone().unwrap_or_default(),
        publish_context: strings(metadata),
        ..MountInputs::default()
    })
}

fn strings(map: Option<&BTreeMap<String, String>>) -> Strings {
    map.into_iter().flatten().map(|(key, value)| (key.clone(), value.clone())).collect()
}

pub(super) fn secret(
    context: &Context,
    reference: Option<&SecretReference>,
) -> Result<Strings, CsiVolumeError> {
    let Some(SecretReference { name: Some(name), namespace: Some(namespace) }) = reference else {
        return Ok(Strings::new());
    };
    let found = env::secret(&context.lookup(), namespace, name, None)
        .map_err(|source| CsiVolumeError::Secret { source, namespace: namespace.to_owned() })?;
    let entries = found.data.iter().flatten().map(|(key, bytes)| {
        let not_text =
            |_| CsiVolumeError::BinarySecret { key: key.to_owned(), name: name.to_owned() };
        String::from_utf8(bytes.0.clone()).map(|value| (key.clone(), value)).map_err(not_text)
    });
    entries.collect()
}

fn pod_info(pod: &Pod, source: &Source) -> Strings {
    let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone());
    let is_inline = source.volume.kind == VolumeKind::Inline;
    let entries = [
        ("pod.name", pod.metadata.name.clone()),
        ("pod.namespace", pod.metadata.namespace.clone()),
        ("pod.uid", pod.metadata.uid.clone()),
        ("serviceAccount.name", account),
        ("ephemeral", Some(is_inline.to_string())),
    ];
    entries.map(|(key, value)| (format!("{PREFIX}/{key}"), value.unwrap_or_default())).into()
}

/// The tokens of the CSIDriver's `tokenRequests`, as JSON by audience.
async fn tokens(
    context: &Context,
    pod: &Pod,
    spec: &CSIDriverSpec,
) -> Result<Option<String>, CsiVolumeError> {
    let mut all = Map::new();
    for request in spec.token_requests.as_deref().unwrap_or_default() {
        let wanted = ServiceAccountTokenProjection {
            audience: Some(request.audience.clone()),
            expiration_seconds: request.expiration_seconds,
            ..ServiceAccountTokenProjection::default()
        };
        let (token, expiry) = context.tokens.get_with_expiry(pod, &wanted).await?;
        let entry = json!({"token": token, "expirationTimestamp": time::format(expiry)});
        all.insert(request.audience.clone(), entry);
    }
    Ok((!all.is_empty()).then(|| Value::Object(all).to_string()))
}
