//! [`Grant`]: the proof that a request has been authorized.

use std::sync::Arc;

use quorate_objects::Kind;
use quorate_registry::{ObjectKey, RegistryError};
use quorate_serve::auth::{Attributes, Auth, User};

/// An authorized request and the user who made it.
pub(crate) struct Grant {
    user: Arc<User>,
    request: Attributes,
}

impl Grant {
    /// Authorizes a request. `refused` builds the error from the authorizer's message.
    pub fn new<E>(
        auth: &Auth,
        user: Arc<User>,
        request: Attributes,
        refused: impl FnOnce(String, &Attributes) -> E,
    ) -> Result<Self, E> {
        match auth.require(&user, &request) {
            Ok(()) => Ok(Self { user, request }),
            Err(text) => Err(refused(text, &request)),
        }
    }

    pub fn user(&self) -> &Arc<User> {
        &self.user
    }

    pub(super) fn key(&self, kind: &'static Kind) -> ObjectKey {
        ObjectKey::new(kind, &self.request.namespace, &self.request.name)
    }

    pub(super) fn require_create(&self, auth: &Auth) -> Result<(), RegistryError> {
        auth.require_create(&self.user, self.request.clone())
    }
}
