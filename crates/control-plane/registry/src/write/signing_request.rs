//! Writes of CertificateSigningRequests: the requester's identity, and what the `approval` and
//! `status` subresources may change.

use k8s_openapi::api::authentication::v1::UserInfo;
use quorate_objects::kinds;
use quorate_objects::signing_request::{APPROVED, DENIED};
use serde_json::{Value, json};

use super::admit::Candidate;
use super::prepare::set_or_remove;
use super::status_metadata;
use super::strategy::Strategy;
use crate::error::RegistryError;
use crate::object::now_text;
use crate::options::{Subresource, WriteOptions};
use crate::registry::Registry;

/// The fields of the spec, which are also those of a `UserInfo`, that name the requester.
const IDENTITY: [&str; 4] = ["username", "uid", "groups", "extra"];

pub(super) struct SigningRequests;

impl Strategy for SigningRequests {
    fn record_creator(&self, new: &mut Value, user: Option<&UserInfo>) {
        copy(&IDENTITY, &json!(user), &mut new["spec"]);
    }

    fn keep(&self, new: &mut Value, old: &Value) {
        copy(&IDENTITY, &old["spec"], &mut new["spec"]);
    }

    /// Unlike the status of other built-in kinds, this one is validated: signers rely on it.
    fn check(&self, _registry: &Registry, write: Candidate<'_>) -> Result<(), RegistryError> {
        match write.old {
            Some(old) if write.subresource != Subresource::Main => {
                Ok(write.kind.validate_update(write.new, old)?)
            }
            _ => Ok(()),
        }
    }
}

/// `old` with the conditions of `given`, and a client's labels and annotations. Only `approval`
/// changes the `Approved` and `Denied` conditions, and only `status` the certificate.
pub(super) fn merge(
    given: &Value,
    old: &Value,
    subresource: Subresource,
    options: &WriteOptions,
) -> Value {
    let (mut new, mut wanted, stored) = (old.clone(), conditions(given).to_vec(), conditions(old));
    if options.status_metadata {
        status_metadata::take(
            &kinds::CERTIFICATE_SIGNING_REQUEST,
            &mut new,
            given,
            &options.warnings,
        );
    }
    if subresource == Subresource::Status {
        copy(&["certificate"], &given["status"], &mut new["status"]);
        let is_decision = |one: &Value| one["type"] == APPROVED || one["type"] == DENIED;
        wanted.retain(|one| !is_decision(one));
        for (index, decision) in stored.iter().enumerate().filter(|(_, one)| is_decision(one)) {
            wanted.insert(index.min(wanted.len()), decision.clone());
        }
    }
    let now = Value::from(now_text());
    for condition in wanted.iter_mut().filter(|condition| condition.is_object()) {
        if condition["lastUpdateTime"].is_null() {
            condition["lastUpdateTime"] = now.clone();
        }
        if condition["lastTransitionTime"].is_null() {
            let same = stored.iter().find(|one| {
                one["type"] == condition["type"] && one["status"] == condition["status"]
            });
            condition["lastTransitionTime"] =
                same.map_or(&now, |one| &one["lastTransitionTime"]).clone();
        }
    }
    set_or_remove(&mut new["status"], "conditions", (!wanted.is_empty()).then(|| wanted.into()));
    new
}

fn conditions(request: &Value) -> &[Value] {
    request["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Makes these fields of `to` equal to those of `from`.
fn copy(fields: &[&str], from: &Value, to: &mut Value) {
    for field in fields {
        set_or_remove(to, field, from.get(*field).cloned());
    }
}
