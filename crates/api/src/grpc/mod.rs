//! Quorate's own gRPC services (`quorate.v1`), and the authorization helpers they share. The
//! `Nodes` service is in [`crate::nodes`], because the REST API uses its sessions too.

pub(crate) mod backups;
pub(crate) mod cluster;
pub(crate) mod convert;
pub(crate) mod credentials;
pub(crate) mod encryption;
mod join;
mod leave;
pub(crate) mod objects;
pub(crate) mod objects_list;
pub(crate) mod restore;
pub(crate) mod scheduler;

use std::sync::Arc;

use tonic::{Code, Request, Status};

use crate::auth::{Attributes, Auth, User};
use crate::error::status;

/// The user that the middleware authenticated for this request.
pub(crate) fn caller<T>(request: &Request<T>) -> Option<Arc<User>> {
    request.extensions().get::<Arc<User>>().cloned()
}

/// May the caller do this? Without a caller nothing is allowed.
pub(crate) fn require(
    auth: &Auth,
    caller: Option<&User>,
    wanted: &Attributes,
) -> Result<(), Status> {
    let caller =
        caller.ok_or_else(|| status(Code::Unauthenticated, "Unauthorized", "Unauthorized"))?;
    auth.require(caller, wanted).map_err(|text| status(Code::PermissionDenied, "Forbidden", text))
}
