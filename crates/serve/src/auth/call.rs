//! Authorization inside gRPC handlers, once the object of a call is known.

use std::sync::Arc;

use tonic::{Code, Request, Status};

use super::{Attributes, Auth, User};
use crate::error::status;

/// The user that the middleware authenticated for this request.
pub fn caller<T>(request: &Request<T>) -> Option<Arc<User>> {
    request.extensions().get::<Arc<User>>().cloned()
}

/// The authenticated caller. Without one nothing is allowed.
pub fn authenticated(caller: Option<&User>) -> Result<&User, Status> {
    caller.ok_or_else(unauthenticated)
}

pub fn unauthenticated() -> Status {
    status(Code::Unauthenticated, "Unauthorized", "Unauthorized")
}

pub fn forbidden(text: String) -> Status {
    status(Code::PermissionDenied, "Forbidden", text)
}

/// Fails unless the caller may do this.
pub fn require(auth: &Auth, caller: Option<&User>, wanted: &Attributes) -> Result<(), Status> {
    auth.require(authenticated(caller)?, wanted).map_err(forbidden)
}
