//! Quorate's own gRPC services (`quorate.v1`), and the authorization helpers they share. The
//! `Nodes` service is in [`crate::nodes`], because the REST API uses its sessions too.

mod apply;
pub(crate) mod backups;
pub(crate) mod cluster;
pub(crate) mod convert;
pub(crate) mod credentials;
mod discovery;
pub(crate) mod encryption;
mod join;
pub(crate) mod leader;
mod leave;
pub(crate) mod objects;
pub(crate) mod objects_list;
mod objects_watch;
pub(crate) mod restore;
pub(crate) mod scheduler;
mod structured;

use std::sync::Arc;

use tonic::{Code, Request, Status};

use crate::auth::{Attributes, Auth, User};
use crate::error::status;

/// The user that the middleware authenticated for this request.
pub(crate) fn caller<T>(request: &Request<T>) -> Option<Arc<User>> {
    request.extensions().get::<Arc<User>>().cloned()
}

/// The authenticated caller. Without one nothing is allowed.
fn authenticated(caller: Option<&User>) -> Result<&User, Status> {
    caller.ok_or_else(unauthenticated)
}

fn unauthenticated() -> Status {
    status(Code::Unauthenticated, "Unauthorized", "Unauthorized")
}

fn forbidden(text: String) -> Status {
    status(Code::PermissionDenied, "Forbidden", text)
}

/// Fails unless the caller may do this.
pub(crate) fn require(
    auth: &Auth,
    caller: Option<&User>,
    wanted: &Attributes,
) -> Result<(), Status> {
    auth.require(authenticated(caller)?, wanted).map_err(forbidden)
}
