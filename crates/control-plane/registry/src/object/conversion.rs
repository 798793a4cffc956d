//! Conversion of custom resources between versions by their CRD's conversion webhook.
//!
//! A stored object keeps the version in which it was last written. The webhook is called only when
//! an object is requested in another version.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::WebhookConversion;
use quorate_objects::{Kind, custom};
use serde_json::{Value, json};

use super::{Object, metadata_mut};
use crate::error::RegistryError;
use crate::registry::Registry;
use crate::remote::{Destination, Remote, Target};

/// Timeout of one ConversionReview. Shorter than the request timeout, so that the error names the
/// webhook.
const TIMEOUT: Duration = Duration::from_secs(8);
/// A review is sent once its objects reach this many bytes of JSON.
const REVIEW_BYTES: usize = 512 << 10;

impl Registry {
    /// Converts the object to version `to`. Only custom resources whose CRD has a conversion
    /// webhook are changed.
    ///
    /// # Errors
    /// [`RegistryError::Internal`] when the webhook fails or its response is invalid.
    pub async fn convert(
        &self,
        object: Arc<Object>,
        to: &'static Kind,
    ) -> Result<Arc<Object>, RegistryError> {
        if !object.needs_conversion(to) {
            return Ok(object);
        }
        let value = Box::pin(review_one(self.remote(), object.stored_value(), to)).await?;
        Ok(Arc::new(Object::from_value(to, value, object.revision)?))
    }

    /// [`Self::convert`] for many objects, in as few reviews as their size allows.
    ///
    /// # Errors
    /// The same as [`Self::convert`].
    pub async fn convert_all(
        &self,
        mut objects: Vec<Arc<Object>>,
        to: &'static Kind,
    ) -> Result<Vec<Arc<Object>>, RegistryError> {
        let mut next = if to.is_custom() { 0 } else { objects.len() };
        while next < objects.len() {
            let (mut places, mut values, mut bytes) = (Vec::new(), Vec::new(), 0);
            while next < objects.len() && bytes < REVIEW_BYTES {
                if objects[next].needs_conversion(to) {
                    bytes += objects[next].json.len();
                    values.push(objects[next].stored_value());
                    places.push(next);
                }
                next += 1;
            }
            if places.is_empty() {
                break;
            }
            let converted = Box::pin(review_conversion(self.remote(), values, to)).await?;
            for (place, value) in places.into_iter().zip(converted) {
                objects[place] = Arc::new(Object::from_value(to, value, objects[place].revision)?);
            }
        }
        Ok(objects)
    }

    /// Converts a custom resource that is not stored yet from another version to `to`, with either
    /// conversion strategy.
    ///
    /// # Errors
    /// The same as [`Self::convert`].
    pub async fn convert_value(
        &self,
        value: Value,
        to: &'static Kind,
    ) -> Result<Value, RegistryError> {
        convert_value(self.remote(), value, to).await
    }
}

/// [`Registry::convert_value`] for callers that have only the HTTPS client.
pub(crate) async fn convert_value(
    remote: Option<Arc<dyn Remote>>,
    mut value: Value,
    to: &'static Kind,
) -> Result<Value, RegistryError> {
    if custom::converts_by_webhook(to) {
        return review_one(remote, value, to).await;
    }
    value["apiVersion"] = to.api_version().into();
    custom::prune(to, &mut value);
    Ok(value)
}

async fn review_one(
    remote: Option<Arc<dyn Remote>>,
    value: Value,
    to: &'static Kind,
) -> Result<Value, RegistryError> {
    Ok(review_conversion(remote, vec![value], to).await?.pop().unwrap_or_default())
}

/// Sends one ConversionReview. Returns as many objects as were sent, in the same order.
async fn review_conversion(
    remote: Option<Arc<dyn Remote>>,
    objects: Vec<Value>,
    to: &'static Kind,
) -> Result<Vec<Value>, RegistryError> {
    let failed = |webhook: &str, reason: &str| {
        RegistryError::Internal(format!(
            "conversion webhook for {}{webhook} failed to convert to {}: {reason}",
            to.resource(),
            to.version
        ))
    };
    let webhook = custom::conversion_webhook(to);
    let Some((target, version)) = webhook.as_deref().and_then(target_of) else {
        return Err(failed("", "the CRD has changed; repeat the request"));
    };
    let named = format!(" ({})", target.destination);
    let Some(remote) = remote else {
        return Err(failed(&named, "this master is still starting; repeat the request"));
    };
    let mut review = json!({
        "apiVersion": format!("apiextensions.k8s.io/{version}"), "kind": "ConversionReview",
        "request": {
            "uid": uuid::Uuid::new_v4().to_string(), "desiredAPIVersion": to.api_version(),
        },
    });
    review["request"]["objects"] = Value::Array(objects);
    let body = remote.post_json(&target, review.to_string().into_bytes(), TIMEOUT).await;
    let converted = body.and_then(|body| converted_objects(&review, &body));
    let mut converted = converted.map_err(|reason| failed(&named, &reason))?;
    for object in &mut converted {
        custom::prune(to, object);
    }
    Ok(converted)
}

/// The webhook's address and its preferred ConversionReview version.
fn target_of(webhook: &WebhookConversion) -> Option<(Target, String)> {
    let mut versions = webhook.conversion_review_versions.iter();
    let version = versions.find(|version| matches!(version.as_str(), "v1" | "v1beta1"))?;
    let config = webhook.client_config.as_ref()?;
    let destination = match &config.service {
        Some(service) => Destination::Service {
            namespace: service.namespace.clone(),
            name: service.name.clone(),
            port: u16::try_from(service.port.unwrap_or(443)).ok()?,
            path: service.path.clone().unwrap_or_default(),
        },
        None => Destination::Url(config.url.clone()?),
    };
    let ca_bundle = config.ca_bundle.as_ref().map(|bundle| bundle.0.clone()).unwrap_or_default();
    Some((Target { destination, ca_bundle, insecure_skip_verify: false }, version.clone()))
}

/// Checks the response to `review` and returns its objects.
fn converted_objects(review: &Value, body: &[u8]) -> Result<Vec<Value>, String> {
    let mut answer: Value = serde_json::from_slice(body)
        .map_err(|error| format!("the response is not valid JSON: {error}"))?;
    let request = &review["request"];
    // As in Kubernetes, v1beta1 webhooks need not echo these fields.
    if review["apiVersion"] == "apiextensions.k8s.io/v1" {
        require_equal("apiVersion", &answer["apiVersion"], &review["apiVersion"])?;
        require_equal("kind", &answer["kind"], &review["kind"])?;
        require_equal("response.uid", &answer["response"]["uid"], &request["uid"])?;
    }
    let result = &answer["response"]["result"];
    if result["status"] != "Success" {
        let message = result["message"].as_str().filter(|message| !message.is_empty());
        return Err(message.unwrap_or("response.result.status is not \"Success\"").to_owned());
    }
    let mut objects = match answer.pointer_mut("/response/convertedObjects").map(Value::take) {
        Some(Value::Array(objects)) => objects,
        _ => Vec::new(),
    };
    let sent = request["objects"].as_array().map(Vec::as_slice).unwrap_or_default();
    if objects.len() != sent.len() {
        return Err(format!("returned {} objects, expected {}", objects.len(), sent.len()));
    }
    for (index, (object, original)) in objects.iter_mut().zip(sent).enumerate() {
        check_object(object, original, &request["desiredAPIVersion"])
            .map_err(|reason| format!("invalid object at index {index}: {reason}"))?;
    }
    Ok(objects)
}

/// Checks one converted object and restores its metadata, of which a webhook may change only
/// labels and annotations.
fn check_object(object: &mut Value, original: &Value, api_version: &Value) -> Result<(), String> {
    require_equal("apiVersion", &object["apiVersion"], api_version)?;
    require_equal("kind", &object["kind"], &original["kind"])?;
    for field in ["name", "namespace", "uid"] {
        let text = |object: &Value| Value::from(object["metadata"][field].as_str().unwrap_or(""));
        require_equal(&format!("metadata.{field}"), &text(object), &text(original))?;
    }
    let mut returned = std::mem::take(metadata_mut(object));
    object["metadata"] = original["metadata"].clone();
    let mut changed = false;
    for field in ["labels", "annotations"] {
        let new = returned.remove(field).filter(|new| !new.is_null());
        changed |= new.as_ref() != original["metadata"].get(field);
        let metadata = metadata_mut(object);
        metadata.remove(field);
        metadata.extend(new.map(|new| (field.to_owned(), new)));
    }
    if changed && let Some(error) = custom::validate_converted_metadata(object).first() {
        return Err(error.to_string());
    }
    Ok(())
}

fn require_equal(field: &str, found: &Value, expected: &Value) -> Result<(), String> {
    if found == expected {
        return Ok(());
    }
    Err(format!("{field} is {:.200}, expected {expected}", found.to_string()))
}

#[cfg(test)]
#[path = "conversion_test.rs"]
mod tests;
