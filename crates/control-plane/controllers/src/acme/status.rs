//! Reports the state of certificates in Certificates, and in an annotation and events of their Ingress.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use quorate_objects::acme::{self, CertificateStatus, STATUS_ANNOTATION, State};
use quorate_objects::own::certificate::{self, Certificate, Status};
use quorate_registry::EventType;

use super::{secret, tolerate};
use crate::api_access::meta;
use crate::framework::{Context, ControllerError};

/// Creates or updates a Certificate.
pub(super) async fn record(
    context: &Context,
    namespace: &str,
    hosts: BTreeSet<String>,
    report: &CertificateStatus,
) -> Result<(), ControllerError> {
    if context.is_terminating(namespace) {
        return Ok(());
    }
    let CertificateStatus { secret: name, state, message, not_after } = report.clone();
    let issued =
        context.get::<Secret>(namespace, &name).and_then(|it| secret::read(context, &it).ok());
    let (directory, hash) = issued.map(|issued| (issued.directory, issued.hash)).unzip();
    let status =
        Status { hosts: Vec::from_iter(hosts), state, message, not_after, directory, hash };
    let new = Certificate { metadata: meta(namespace, &name), status };
    match context.try_get::<Certificate>(namespace, &name)? {
        Some(old) if old.status == new.status => Ok(()),
        Some(_) => context.update_status(&new).await.map(drop),
        None => context.create(&new).await.map(drop),
    }
}

/// Deletes the namespace's Certificates, except those in `keep`.
pub(super) async fn prune(
    context: &Context,
    namespace: &str,
    keep: &BTreeMap<String, CertificateStatus>,
) -> Result<(), ControllerError> {
    for old in context.registry().cache().list(&certificate::KIND, Some(namespace)) {
        if !keep.contains_key(old.name()) {
            tolerate(context.remove(old.kind, &old.meta).await)?;
        }
    }
    Ok(())
}

/// Writes the annotation, or removes it if `statuses` is empty, and records what has changed.
pub(super) async fn report(
    context: &Context,
    ingress: &Ingress,
    statuses: &[CertificateStatus],
) -> Result<(), ControllerError> {
    let text = if statuses.is_empty() { None } else { Some(serde_json::to_string(statuses)?) };
    if text.as_deref() == acme::annotation(&ingress.metadata, STATUS_ANNOTATION) {
        return Ok(());
    }
    let mut updated = ingress.clone();
    let annotations = updated.metadata.annotations.get_or_insert_default();
    match text {
        Some(text) => annotations.insert(STATUS_ANNOTATION.to_owned(), text),
        None => annotations.remove(STATUS_ANNOTATION),
    };
    let written = context.update(&updated).await.map(drop);
    // After a conflict the next pass records the events. If admission refuses the annotation, they
    // are the only report.
    if matches!(written, Err(ControllerError::Conflict(_))) {
        return written;
    }
    let before = acme::statuses(ingress);
    for status in statuses.iter().filter(|status| !before.contains(status)) {
        match (status.state, &status.not_after) {
            (State::Failed, _) => {
                context.event(ingress, EventType::Warning, "CertificateFailed", &status.message);
            }
            (State::Ready, Some(end)) => {
                let text = format!("Secret {} has a certificate until {end}", status.secret);
                context.event(ingress, EventType::Normal, "CertificateReady", &text);
            }
            _ => {}
        }
    }
    written
}
