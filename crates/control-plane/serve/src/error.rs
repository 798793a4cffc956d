//! Mapping of request errors to gRPC statuses with `google.rpc` details.

use std::collections::HashMap;

use quorate_registry::{Code as RegistryCode, RegistryError};
use quorate_store::StoreError;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

/// The `ErrorInfo.domain` of all Quorate errors.
pub const DOMAIN: &str = "quorate.dev";

/// Converts a registry error to a gRPC status.
#[must_use]
pub fn registry_status(error: RegistryError) -> Status {
    let code = match error.code() {
        RegistryCode::NotFound => Code::NotFound,
        RegistryCode::AlreadyExists => Code::AlreadyExists,
        RegistryCode::Conflict => Code::Aborted,
        RegistryCode::Invalid | RegistryCode::BadRequest => Code::InvalidArgument,
        RegistryCode::Gone => Code::OutOfRange,
        RegistryCode::TooLarge | RegistryCode::TooManyRequests => Code::ResourceExhausted,
        RegistryCode::Forbidden => Code::PermissionDenied,
        RegistryCode::Unavailable => Code::Unavailable,
        RegistryCode::OutcomeUnknown => Code::Unknown,
        RegistryCode::Timeout => Code::DeadlineExceeded,
        RegistryCode::Internal => Code::Internal,
    };
    let mut details = ErrorDetails::new();
    details.set_error_info(error.reason(), DOMAIN, metadata(error.leader()));
    for field in error.fields() {
        details.add_bad_request_violation(&field.path, field.description());
    }
    if code == Code::Internal {
        tracing::error!(%error, "internal error");
    }
    Status::with_error_details(code, error.to_string(), details)
}

/// Converts a store error to a gRPC status.
pub fn store_status(error: StoreError) -> Status {
    match error {
        StoreError::Unsupported(_) => {
            status(Code::Unimplemented, "NotImplemented", error.to_string())
        }
        StoreError::MemberNotFound(_) => status(Code::NotFound, "NotFound", error.to_string()),
        StoreError::MemberExists(_) => {
            status(Code::AlreadyExists, "AlreadyExists", error.to_string())
        }
        StoreError::Membership(_) => {
            status(Code::FailedPrecondition, "Membership", error.to_string())
        }
        error => registry_status(error.into()),
    }
}

fn metadata(leader: Option<&str>) -> HashMap<String, String> {
    leader.map(|url| ("leader".to_owned(), url.to_owned())).into_iter().collect()
}

/// Builds a gRPC status with `reason` in its `ErrorInfo`.
pub fn status(code: Code, reason: &str, text: impl Into<String>) -> Status {
    let details = ErrorDetails::with_error_info(reason, DOMAIN, HashMap::new());
    Status::with_error_details(code, text, details)
}

pub fn bad_request(text: impl Into<String>) -> Status {
    status(Code::InvalidArgument, "BadRequest", text)
}

pub fn unavailable(text: impl Into<String>) -> Status {
    status(Code::Unavailable, "ServiceUnavailable", text)
}

/// An `Internal` status, which indicates a bug. Also logs the text.
#[must_use]
pub fn internal(text: impl std::fmt::Display) -> Status {
    tracing::error!(%text, "internal error");
    status(Code::Internal, "InternalError", text.to_string())
}

#[cfg(test)]
#[path = "error_test.rs"]
mod tests;
