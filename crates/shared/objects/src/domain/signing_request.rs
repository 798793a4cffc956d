//! CertificateSigningRequests: signer names and the state that their conditions describe.

use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition,
};

/// The one signer that masters implement. Its certificates authenticate users to the API.
pub const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";
/// The condition by which an approver allows signing.
pub const APPROVED: &str = "Approved";
/// The condition by which an approver forbids signing.
pub const DENIED: &str = "Denied";
/// The condition by which a signer refuses a request.
pub const FAILED: &str = "Failed";

/// The conditions of a request.
#[must_use]
pub fn conditions(request: &CertificateSigningRequest) -> &[CertificateSigningRequestCondition] {
    request.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

/// Whether the request has a condition of this type. Validation allows only the status `True` for
/// [`APPROVED`], [`DENIED`] and [`FAILED`].
#[must_use]
pub fn has(request: &CertificateSigningRequest, condition: &str) -> bool {
    conditions(request).iter().any(|one| one.type_ == condition)
}

/// The issued certificate in PEM; empty if there is none.
#[must_use]
pub fn certificate(request: &CertificateSigningRequest) -> &[u8] {
    let issued = request.status.as_ref().and_then(|status| status.certificate.as_ref());
    issued.map(|pem| pem.0.as_slice()).unwrap_or_default()
}

/// Whether the request has its final outcome: issued, denied or failed.
#[must_use]
pub fn is_finished(request: &CertificateSigningRequest) -> bool {
    !certificate(request).is_empty() || has(request, DENIED) || has(request, FAILED)
}
