//! AdmissionReview responses: decoding, checks, and applying their patches.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use serde::Deserialize;
use serde_json::Value;

use crate::admission::request::AdmissionRequest;
use crate::error::RegistryError;
use crate::object::patch_operations::{operate, operations};

const V1: &str = "admission.k8s.io/v1";
const V1BETA1: &str = "admission.k8s.io/v1beta1";
/// Maximum number of audit annotations logged per response.
const MAX_ANNOTATIONS: usize = 64;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Review {
    api_version: Option<String>,
    kind: Option<String>,
    response: Option<Response>,
}

/// A webhook's verdict.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Response {
    uid: Option<String>,
    #[serde(default)]
    pub allowed: bool,
    status: Option<Status>,
    patch: Option<ByteString>,
    patch_type: Option<String>,
    pub warnings: Option<Vec<String>>,
    audit_annotations: Option<BTreeMap<String, String>>,
}

/// The `apiVersion` of the first of a webhook's `admissionReviewVersions` that is supported.
pub(super) fn api_version(accepted: &[String]) -> &'static str {
    let first = accepted.iter().map(String::as_str).find(|name| ["v1", "v1beta1"].contains(name));
    if first == Some("v1beta1") { V1BETA1 } else { V1 }
}

impl Response {
    /// Decodes the answer to the review `uid`. As in Kubernetes, `v1beta1` is checked less strictly.
    pub fn decode(body: &[u8], api_version: &str, uid: &str) -> Result<Self, String> {
        let review: Review = serde_json::from_slice(body)
            .map_err(|error| format!("the response is not an AdmissionReview: {error}"))?;
        let response = review.response.ok_or("webhook response was absent")?;
        if api_version != V1 {
            return Ok(response);
        }
        let got = response.uid.as_deref().unwrap_or_default();
        if got != uid {
            return Err(format!("expected response.uid={uid:?}, got {got:?}"));
        }
        if review.api_version.as_deref() != Some(V1)
            || review.kind.as_deref() != Some("AdmissionReview")
        {
            return Err(format!("the response must have apiVersion {V1} and kind AdmissionReview"));
        }
        if response.patch().is_some() && response.patch_type.as_deref() != Some("JSONPatch") {
            return Err("response.patch requires response.patchType \"JSONPatch\"".to_owned());
        }
        Ok(response)
    }

    pub fn patch(&self) -> Option<&[u8]> {
        self.patch.as_ref().map(|patch| patch.0.as_slice()).filter(|patch| !patch.is_empty())
    }

    /// Writes the audit annotations to the log.
    pub fn log_annotations(&self, webhook: &str, request: &AdmissionRequest<'_>) {
        for (key, value) in self.audit_annotations.iter().flatten().take(MAX_ANNOTATIONS) {
            request.annotate(webhook, key, value);
        }
    }

    /// The error for a request that `webhook` denied, with Kubernetes' message.
    pub fn denial(self, webhook: &str) -> RegistryError {
        let status = self.status.unwrap_or_default();
        let code = status.code.and_then(|code| u16::try_from(code).ok());
        let code = code.filter(|code| (400..600).contains(code)).unwrap_or(400);
        let reason = status.reason.unwrap_or_default();
        let text = status.message.filter(|text| !text.is_empty()).unwrap_or_else(|| reason.clone());
        let message = if text.is_empty() {
            format!("admission webhook {webhook:?} denied the request without explanation")
        } else {
            format!("admission webhook {webhook:?} denied the request: {text}")
        };
        RegistryError::Denied { code, reason, message }
    }
}

/// The object after a JSON patch; `None` if the patch changes nothing.
pub(super) fn patched(object: Option<&Value>, patch: &[u8]) -> Result<Option<Value>, String> {
    let patch: Value = serde_json::from_slice(patch)
        .map_err(|error| format!("its patch is not valid JSON: {error}"))?;
    if patch.is_null() || patch.as_array().is_some_and(Vec::is_empty) {
        return Ok(None);
    }
    let object = object.ok_or("it returned a patch, which this operation does not support")?;
    let mut result = object.clone();
    operate(&mut result, operations(&patch)?)
        .map_err(|problem| format!("failed to apply the JSON patch: {problem}"))?;
    if !result["metadata"].is_object() {
        return Err("the patch result must be an object with metadata".into());
    }
    Ok((result != *object).then_some(result))
}
