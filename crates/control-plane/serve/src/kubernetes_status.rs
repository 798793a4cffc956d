//! Error responses as Kubernetes `Status` objects.

use std::borrow::Cow;

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate_objects::{FieldError, FieldErrorKind, Invalid};
use quorate_pod_streams::UpgradeError;
use quorate_registry::{Code, RegistryError};
use serde_json::{Map, Value, json};

/// `Retry-After` value for unavailable and overloaded responses.
const RETRY_SECONDS: u32 = 1;

/// A failed request, sent to the client as a Kubernetes `Status`.
#[derive(Clone, Debug)]
pub struct StatusError {
    pub code: StatusCode,
    pub reason: Cow<'static, str>,
    pub message: String,
    /// `Status.details`; omitted if empty.
    pub details: Map<String, Value>,
    /// `Status.metadata.continue`: where a list whose revision has expired can go on.
    pub continue_token: Option<String>,
}

/// Response extension that marks a 503 with `Retry-After`. Holds the error message.
#[derive(Clone, Debug)]
pub struct Retryable(pub String);

pub type Result<T> = std::result::Result<T, StatusError>;

impl StatusError {
    pub fn new(
        code: StatusCode,
        reason: impl Into<Cow<'static, str>>,
        message: impl Into<String>,
    ) -> Self {
        let (reason, message) = (reason.into(), message.into());
        Self { code, reason, message, details: Map::new(), continue_token: None }
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BadRequest", message)
    }

    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "Forbidden", message)
    }

    /// The 404 for a resource type or path that the server does not serve.
    pub fn no_resource() -> Self {
        let text = "the server could not find the requested resource";
        Self::new(StatusCode::NOT_FOUND, "NotFound", text)
    }

    pub fn method_not_allowed() -> Self {
        let text = "the server does not allow this method on the requested resource";
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", text)
    }

    pub fn media_type(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UnsupportedMediaType", message)
    }

    pub fn internal(message: impl std::fmt::Display) -> Self {
        tracing::error!(%message, "internal error");
        let text = format!("Internal error occurred: {message}");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "InternalError", text)
    }

    pub fn too_many(message: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", message)
            .retry_after(RETRY_SECONDS)
    }

    /// A 503 with `Retry-After`: a retry, possibly on another master, can succeed.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
            .retry_after(RETRY_SECONDS)
    }

    /// The error for one invalid field in a request's options or in an object that is not
    /// persisted.
    pub fn invalid(kind: &str, name: &str, error: FieldError) -> Self {
        invalid(&Invalid {
            kind: kind.to_owned(),
            version: "",
            name: name.to_owned(),
            errors: vec![error],
        })
    }

    /// Adds the object's name, group and kind to `Status.details`.
    pub fn about(mut self, resource: &str, name: &str) -> Self {
        let (kind, group) = resource.split_once('.').unwrap_or((resource, ""));
        for (field, value) in [("name", name), ("group", group), ("kind", kind)] {
            if !value.is_empty() {
                self.details.insert(field.into(), value.into());
            }
        }
        self
    }

    pub fn retry_after(mut self, seconds: u32) -> Self {
        self.details.insert("retryAfterSeconds".into(), seconds.into());
        self
    }

    pub fn cause(mut self, reason: &str, message: &str, field: &str) -> Self {
        let causes = self.details.entry("causes").or_insert_with(|| json!([]));
        if let Some(causes) = causes.as_array_mut() {
            causes.push(cause(reason, message, field));
        }
        self
    }

    /// Renders the error as a Kubernetes `Status` object.
    pub fn status(&self) -> Value {
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.message, "reason": self.reason, "code": self.code.as_u16(),
        });
        if let Some(token) = &self.continue_token {
            status["metadata"]["continue"] = token.as_str().into();
        }
        if !self.details.is_empty() {
            status["details"] = Value::Object(self.details.clone());
        }
        status
    }
}

impl IntoResponse for StatusError {
    fn into_response(self) -> Response {
        let mut response = (self.code, self.status().to_string()).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some(seconds) = self.details.get("retryAfterSeconds").and_then(Value::as_u64) {
            headers.insert(RETRY_AFTER, seconds.into());
            if self.code == StatusCode::SERVICE_UNAVAILABLE {
                response.extensions_mut().insert(Retryable(self.message));
            }
        }
        response
    }
}

impl From<RegistryError> for StatusError {
    fn from(error: RegistryError) -> Self {
        if let RegistryError::Denied { code, reason, message } = error {
            let code = StatusCode::from_u16(code).ok();
            let code = code.filter(|code| code.is_client_error() || code.is_server_error());
            return Self::new(code.unwrap_or(StatusCode::BAD_REQUEST), reason, message);
        }
        let text = error.to_string();
        let code = match error.code() {
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists | Code::Conflict => StatusCode::CONFLICT,
            Code::Invalid => StatusCode::UNPROCESSABLE_ENTITY,
            Code::Gone => StatusCode::GONE,
            Code::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Code::Forbidden => StatusCode::FORBIDDEN,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Code::OutcomeUnknown | Code::Timeout => StatusCode::GATEWAY_TIMEOUT,
            Code::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            Code::BadRequest => StatusCode::BAD_REQUEST,
            Code::Internal => return Self::internal(text),
        };
        // Kubernetes has no reason for a write with an unknown outcome, so use Timeout, which its
        // clients understand.
        let reason = match error.code() {
            Code::OutcomeUnknown => "Timeout",
            _ => error.reason(),
        };
        let failure = Self::new(code, reason, text);
        match error {
            RegistryError::NotFound { resource, name }
            | RegistryError::AlreadyExists { resource, name }
            | RegistryError::Conflict { resource, name, .. } => failure.about(&resource, &name),
            RegistryError::ApplyConflict { causes, .. } => {
                causes.iter().fold(failure, |failure, one| {
                    failure.cause("FieldManagerConflict", &one.message, &one.field)
                })
            }
            RegistryError::Invalid(invalid) => self::invalid(&invalid),
            RegistryError::Unavailable { .. } => failure.retry_after(RETRY_SECONDS),
            RegistryError::TooManyRequests { message, cause, retry_after_seconds } => {
                let failure = Self { message, ..failure }.cause("DisruptionBudget", &cause, "");
                // With `Retry-After`, clients retry automatically. Without it, `drain` does its own
                // retries.
                match retry_after_seconds {
                    0 => failure,
                    seconds => failure.retry_after(seconds),
                }
            }
            _ => failure,
        }
    }
}

impl From<tonic::Status> for StatusError {
    fn from(status: tonic::Status) -> Self {
        use tonic::Code;
        let text = status.message();
        match status.code() {
            Code::NotFound => Self::new(StatusCode::NOT_FOUND, "NotFound", text),
            Code::InvalidArgument | Code::FailedPrecondition => Self::bad_request(text),
            Code::PermissionDenied => Self::forbidden(text),
            Code::Unavailable => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", text)
            }
            Code::DeadlineExceeded => Self::new(StatusCode::GATEWAY_TIMEOUT, "Timeout", text),
            Code::ResourceExhausted => Self::too_many(text),
            _ => Self::internal(text),
        }
    }
}

impl From<UpgradeError> for StatusError {
    fn from(error: UpgradeError) -> Self {
        match error {
            UpgradeError::BadRequest(text) => Self::bad_request(text),
            UpgradeError::UnsupportedProtocol(text) => Self::forbidden(text),
        }
    }
}

fn cause(reason: &str, message: &str, field: &str) -> Value {
    json!({"reason": reason, "message": message, "field": field})
}

/// Whether this is a decoding error (unknown field, duplicate field or wrong type) rather than a
/// validation error.
fn is_form(error: &FieldError) -> bool {
    use FieldErrorKind::{DuplicateField, UnknownField, WrongType};
    matches!(error.kind, UnknownField | DuplicateField | WrongType)
}

fn invalid(invalid: &Invalid) -> StatusError {
    if invalid.errors.iter().all(is_form) {
        return malformed(invalid);
    }
    let (kind, group) = invalid.kind.split_once('.').unwrap_or((&invalid.kind, ""));
    let resource = if group.is_empty() { kind.to_owned() } else { format!("{kind}.{group}") };
    let code = StatusCode::UNPROCESSABLE_ENTITY;
    let failure =
        StatusError::new(code, "Invalid", invalid.to_string()).about(&resource, &invalid.name);
    invalid.errors.iter().fold(failure, |failure, error| {
        failure.cause(cause_reason(error.kind), &error.description(), &error.path)
    })
}

/// A 400 worded like a Kubernetes decoding error.
fn malformed(invalid: &Invalid) -> StatusError {
    let (kind, group) = invalid.kind.split_once('.').unwrap_or((&invalid.kind, ""));
    let version = invalid.version;
    let api_version =
        if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    let head = format!("{kind} in version \"{api_version}\" cannot be handled as a {kind}");
    let strict: Vec<String> = invalid
        .errors
        .iter()
        .filter(|error| error.kind != FieldErrorKind::WrongType)
        .map(ToString::to_string)
        .collect();
    if strict.is_empty() {
        let texts: Vec<String> = invalid.errors.iter().map(ToString::to_string).collect();
        let text = texts.join(", ");
        return StatusError::bad_request(format!("{head}: {text}"));
    }
    StatusError::bad_request(format!("{head}: strict decoding error: {}", strict.join(", ")))
}

fn cause_reason(kind: FieldErrorKind) -> &'static str {
    match kind {
        FieldErrorKind::Required => "FieldValueRequired",
        FieldErrorKind::Invalid => "FieldValueInvalid",
        FieldErrorKind::NotSupported => "FieldValueNotSupported",
        FieldErrorKind::Forbidden | FieldErrorKind::UnknownField => "FieldValueForbidden",
        FieldErrorKind::Duplicate | FieldErrorKind::DuplicateField => "FieldValueDuplicate",
        FieldErrorKind::NotFound => "FieldValueNotFound",
        FieldErrorKind::TooLong => "FieldValueTooLong",
        FieldErrorKind::WrongType => "FieldValueTypeInvalid",
    }
}

#[cfg(test)]
#[path = "kubernetes_status_test.rs"]
mod tests;
