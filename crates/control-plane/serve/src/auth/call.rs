//! Authorization inside gRPC handlers, once a call's target object is known.

use std::sync::Arc;

use tonic::{Code, Request, Status};

use super::{Attributes, Auth, User};
use crate::error::{status, unavailable};

const TOKEN_ENDED: &str = "the stream's ID token has expired, or is no longer accepted";

/// The user that the middleware authenticated for this request.
pub fn caller<T>(request: &Request<T>) -> Option<Arc<User>> {
    request.extensions().get::<Arc<User>>().cloned()
}

/// Returns the caller, or `Unauthenticated` if there is none.
pub fn authenticated(caller: Option<&User>) -> Result<&User, Status> {
    caller.ok_or_else(unauthenticated)
}

pub fn unauthenticated() -> Status {
    status(Code::Unauthenticated, "Unauthorized", "Unauthorized")
}

/// Ends both directions of a call whose ID token is no longer valid. With this code clients resume,
/// with their current token. One that has none is then refused.
pub fn token_ended() -> Status {
    unavailable(TOKEN_ENDED)
}

/// Whether a call's input has failed with [`token_ended`], and not because its client has gone.
#[must_use]
pub fn is_token_ended(status: &Status) -> bool {
    status.message() == TOKEN_ENDED
}

pub fn forbidden(text: String) -> Status {
    status(Code::PermissionDenied, "Forbidden", text)
}

/// Fails unless the caller is authenticated and authorized for `wanted`.
pub fn require(auth: &Auth, caller: Option<&User>, wanted: &Attributes) -> Result<(), Status> {
    auth.require(authenticated(caller)?, wanted).map_err(forbidden)
}
