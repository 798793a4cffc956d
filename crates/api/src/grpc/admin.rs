//! Mapping of [`quorate_admin`]'s errors to gRPC statuses.

use quorate_admin::AdminError;
use quorate_serve::error::{
    bad_request, internal, registry_status, status, store_status, unavailable,
};
use tonic::{Code, Status};

pub(crate) fn admin_status(error: AdminError) -> Status {
    match error {
        AdminError::Invalid(text) => bad_request(text),
        AdminError::Precondition(text) => status(Code::FailedPrecondition, "Conflict", text),
        AdminError::NotFound(text) => status(Code::NotFound, "NotFound", text),
        AdminError::AlreadyExists(text) => status(Code::AlreadyExists, "AlreadyExists", text),
        AdminError::Forbidden(text) => status(Code::PermissionDenied, "Forbidden", text),
        AdminError::Unavailable(text) => unavailable(text),
        AdminError::Failed(text) => internal(text),
        AdminError::Store(error) => store_status(error),
        AdminError::Registry(error) => registry_status(error),
    }
}
