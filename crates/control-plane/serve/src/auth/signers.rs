//! Admission of CertificateSigningRequests: their PEM content, and the `approve` and `sign`
//! permissions on signers.

use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use quorate_objects::signing_request::{CLIENT_SIGNER, certificate};
use quorate_objects::{FieldError, Invalid, Kind, Typed as _, kinds};
use quorate_pki::{SigningRequest, is_certificate_chain};
use quorate_registry::{RegistryError, Subresource};
use serde_json::Value;

use super::{Attributes, Auth, MASTERS, User};

static KIND: &Kind = &kinds::CERTIFICATE_SIGNING_REQUEST;

/// Checks a creation (`old` is `None`) or an update of a request.
pub(super) fn check(
    auth: &Auth,
    user: &User,
    subresource: Subresource,
    old: Option<&Value>,
    new: &Value,
) -> Result<(), RegistryError> {
    let request = CertificateSigningRequest::from_value(new)
        .map_err(|error| RegistryError::Internal(error.to_string()))?;
    let name = request.metadata.name.as_deref().unwrap_or_default();
    let signer = request.spec.signer_name.as_str();
    let invalid = |path: &str, text: &str| {
        let error = FieldError::invalid(path, "<PEM data>", text);
        RegistryError::from(Invalid::new(KIND, name, vec![error]))
    };
    let forbidden = |text: String| {
        RegistryError::Forbidden(format!("{} {name:?} is forbidden: {text}", KIND.resource()))
    };
    let Some(old) = old else {
        let parsed = SigningRequest::parse(&request.spec.request.0)
            .map_err(|text| invalid("spec.request", &text))?;
        if signer == CLIENT_SIGNER && parsed.subject.is_master() {
            return Err(forbidden(format!(
                "use of {signer} signer with {MASTERS} group is not allowed"
            )));
        }
        return Ok(());
    };
    let verb = match subresource {
        Subresource::Approval => "approve",
        _ if new["status"] != old["status"] => "sign",
        _ => return Ok(()),
    };
    if !may(auth, user, verb, signer) {
        return Err(forbidden(format!(
            "user not permitted to {verb} requests with signerName {signer:?}"
        )));
    }
    let issued = certificate(&request);
    if !issued.is_empty() && !is_certificate_chain(issued) {
        return Err(invalid("status.certificate", "must be one or more certificates in PEM"));
    }
    Ok(())
}

/// Whether the user has `verb` on the signer, or on all signers of its domain (`example.com/*`).
fn may(auth: &Auth, user: &User, verb: &str, signer: &str) -> bool {
    let domain = signer.split_once('/').map_or(signer, |(domain, _)| domain);
    [signer.to_owned(), format!("{domain}/*")].into_iter().any(|name| {
        let wanted = Attributes {
            verb: verb.into(),
            group: KIND.group.into(),
            resource: "signers".into(),
            name,
            ..Attributes::default()
        };
        auth.authorize(user, &wanted).allowed
    })
}
