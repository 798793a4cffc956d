//! Reports the state of certificates in an annotation and in events of their Ingress.

use k8s_openapi::api::networking::v1::Ingress;
use quorate_objects::acme::{self, CertificateStatus, STATUS_ANNOTATION, State};
use quorate_registry::EventType;

use crate::framework::context::Context;
use crate::framework::error::ControllerError;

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
