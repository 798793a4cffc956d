//! Description of a CertificateSigningRequest: whom an approver would be vouching for.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_objects::{kinds, time};
use quorate_pki::SigningRequest;
use serde_json::Value;

use super::{Writer, conditions, metadata};
use crate::json::{list, plain, text};
use crate::output::escape;

pub(super) fn describe(value: &Value, w: &mut Writer) {
    metadata(value, w);
    w.field("CreationTimestamp", text(value, "/metadata/creationTimestamp"));
    w.field("Requesting User", &escape::line(text(value, "/spec/username")));
    w.field("Signer", text(value, "/spec/signerName"));
    if let Some(seconds) = value["spec"]["expirationSeconds"].as_i64() {
        w.field("Requested Duration", &time::duration(seconds));
    }
    w.list("Usages", &list(value, "/spec/usages").iter().map(plain).collect::<Vec<_>>());
    // The last column of `get`.
    let status = kinds::CERTIFICATE_SIGNING_REQUEST.row(value, time::timestamp()).pop();
    w.field("Status", &status.unwrap_or_default());
    let pem = STANDARD.decode(text(value, "/spec/request")).map_err(|error| error.to_string());
    match pem.and_then(|pem| SigningRequest::parse(&pem)) {
        Ok(request) => {
            w.section("Subject", |w| names(&request.subject_attributes, w));
            if let Some(alternative) = &request.alternative_names {
                w.section("Subject Alternative Names", |w| names(alternative, w));
            }
        }
        Err(problem) => w.field("Subject", &format!("<unreadable: {problem}>")),
    }
    conditions(value, w);
}

/// The values by their label. They are the requester's text, and must not forge a line.
fn names(names: &[(&str, String)], w: &mut Writer) {
    for group in names.chunk_by(|a, b| a.0 == b.0) {
        let values: Vec<_> =
            group.iter().map(|(_, name)| escape::line(name).into_owned()).collect();
        w.list(group[0].0, &values);
    }
}

#[cfg(test)]
#[path = "signing_request_test.rs"]
mod tests;
