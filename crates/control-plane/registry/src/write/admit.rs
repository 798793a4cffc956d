//! Admission on the write path: the steps shared by creates and updates, the update sequence, and
//! subresources whose requests are not stored objects.

use quorate_objects::{FieldValidation, Invalid, Kind, decode_with, size};
use serde_json::Value;

use super::prepare::{finish_update, is_plain_part, merge_update, set_or_remove, take_part};
use super::{Replacement, strategy};
use crate::admission::Operation;
use crate::admission::chain::{Chain, Requester, Subject, bad_mutation};
use crate::error::RegistryError;
use crate::object::pod_status_patch::Edited;
use crate::object::{Object, ObjectKey};
use crate::options::{Subresource, WriteOptions};
use crate::registry::Registry;
use crate::txn::{Loaded, check_size};

/// A valid object that is about to be stored.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub kind: &'static Kind,
    pub name: &'a str,
    pub subresource: Subresource,
    /// The stored object, for an update.
    pub old: Option<&'a Value>,
    pub new: &'a Value,
}

impl Registry {
    /// The validating phase of every creation and update: the kind's strategy, LimitRanges, the
    /// permission checks of the options, and the plugins of `chain`.
    pub(super) async fn validate(
        &self,
        chain: Option<&Chain<'_>>,
        candidate: Candidate<'_>,
        options: &WriteOptions,
    ) -> Result<(), RegistryError> {
        let Candidate { kind, name, subresource, old, new } = candidate;
        // Check only client writes: a controller copies what a client wrote, possibly under an
        // earlier release.
        if options.user.is_some() {
            size::check(kind, new, old)?;
        }
        if kind.is_own() {
            Box::pin(self.check_version(kind, new)).await?;
        }
        strategy::of(kind).check(self, candidate)?;
        self.admitter().validate(kind, subresource, old, new)?;
        options.admit(subresource, old, new)?;
        match chain.filter(|chain| chain.is_active()) {
            Some(chain) => Box::pin(chain.validate(name, old, Some(new))).await,
            None => Ok(()),
        }
    }

    /// Prepares and admits an update; `None` if it changes nothing.
    pub(super) async fn admit_update(
        &self,
        chain: Option<&Chain<'_>>,
        stored: &Object,
        edited: Edited,
        subresource: Subresource,
        options: &WriteOptions,
    ) -> Result<Option<Replacement>, RegistryError> {
        let mut given = match edited {
            Edited::Object(value) => value,
            Edited::PodStatusPatch(part) => {
                if chain.is_none()
                    && let Some(text) = stored.splice_status(&part)
                {
                    return Ok(text.map(Replacement::Text));
                }
                part.value()
            }
        };
        let (kind, name, mut old) = (stored.kind, stored.name(), stored.value());
        let manager = options.field_manager.as_deref();
        if chain.is_none() && is_plain_part(kind, &given, subresource, options) {
            let changed = take_part(&mut old, &mut given, subresource);
            return Ok(changed.then_some(Replacement::Object(old)));
        }
        let mut new = merge_update(kind, given, &old, subresource, manager, options)?;
        if let Some(chain) = chain.filter(|chain| chain.has_webhooks())
            && let Some(mutated) = Box::pin(mutate(chain, name, Some(&old), new.clone())).await?
        {
            let mutated = decode_with(mutated, kind, FieldValidation::Ignore).map_err(malformed)?;
            let before = new;
            new = merge_update(kind, mutated, &old, subresource, None, options)?;
            keep_owners(&mut new, &before);
        }
        let Some(new) = finish_update(kind, new, &old, subresource)? else { return Ok(None) };
        let candidate = Candidate { kind, name, subresource, old: Some(&old), new: &new };
        self.validate(chain, candidate, options).await?;
        Ok(Some(Replacement::Object(new)))
    }

    /// Admits a TokenRequest for the ServiceAccount `key`. Webhooks may change its audiences and its
    /// lifetime.
    ///
    /// # Errors
    /// [`RegistryError::Denied`] if a plugin rejects the request.
    pub async fn admit_token(
        &self,
        key: &ObjectKey,
        request: &mut Value,
        options: &WriteOptions,
    ) -> Result<(), RegistryError> {
        let chain = self.active_chain(Operation::Create, key, "token", options.into()).await?;
        let Some(chain) = chain else { return Ok(()) };
        if let Some(mutated) = Box::pin(mutate(&chain, &key.name, None, request.clone())).await? {
            if mutated["spec"]["boundObjectRef"] != request["spec"]["boundObjectRef"] {
                return Err(bad_mutation("changed spec.boundObjectRef of a TokenRequest"));
            }
            *request = mutated;
        }
        Box::pin(chain.validate(&key.name, None, Some(&*request))).await
    }

    /// Admits a connection to an object's `exec`, `attach`, `portforward` or `proxy` subresource.
    /// `connection` is its options object, such as a PodExecOptions.
    ///
    /// # Errors
    /// [`RegistryError::Denied`] if a plugin rejects the request.
    pub async fn admit_connect(
        &self,
        key: &ObjectKey,
        subresource: &str,
        connection: &Value,
        options: &WriteOptions,
    ) -> Result<(), RegistryError> {
        match self.active_chain(Operation::Connect, key, subresource, options.into()).await? {
            Some(chain) => Box::pin(chain.admit_action(&key.name, connection)).await,
            None => Ok(()),
        }
    }

    /// Admits an update of an object's Scale, which webhooks may change. Returns whether any plugin
    /// applies; the caller's write must then be conditional on the revision of `old`.
    ///
    /// # Errors
    /// [`RegistryError::Denied`] if a plugin rejects the request.
    pub async fn admit_scale(
        &self,
        key: &ObjectKey,
        old: &Value,
        new: &mut Value,
        options: &WriteOptions,
    ) -> Result<bool, RegistryError> {
        let chain = self.active_chain(Operation::Update, key, "scale", options.into()).await?;
        let Some(chain) = chain else { return Ok(false) };
        Box::pin(chain.mutate(&key.name, Some(old), new)).await?;
        Box::pin(chain.validate(&key.name, Some(old), Some(&*new))).await?;
        Ok(true)
    }

    /// The chain of a request about a named object, if any plugin applies to it.
    pub(super) async fn active_chain<'a>(
        &'a self,
        operation: Operation,
        key: &'a ObjectKey,
        subresource: &'a str,
        requester: Requester<'a>,
    ) -> Result<Option<Chain<'a>>, RegistryError> {
        self.catch_up_for(requester).await?;
        let subject = Subject { operation, kind: key.kind, subresource, namespace: &key.namespace };
        Ok(Some(self.chain(subject, requester)).filter(Chain::is_active))
    }

    /// [`Self::active_chain`] for an update.
    pub(super) async fn update_chain<'a>(
        &'a self,
        key: &'a ObjectKey,
        subresource: Subresource,
        options: &'a WriteOptions,
    ) -> Result<Option<Chain<'a>>, RegistryError> {
        let subresource = match subresource {
            Subresource::Main => "",
            Subresource::Status => "status",
            Subresource::EphemeralContainers => "ephemeralcontainers",
            Subresource::Resize => "resize",
            Subresource::Finalize => "finalize",
            Subresource::Approval => "approval",
            // Admitted as the creation of a Binding.
            Subresource::Bind => return Ok(None),
        };
        self.active_chain(Operation::Update, key, subresource, options.into()).await
    }

    /// Loads the object that a request changes. A request that fails on a cached object is retried
    /// on the stored one, so bypass the cache if webhooks would otherwise be called twice.
    pub(super) async fn load_for(
        &self,
        key: &ObjectKey,
        chain: Option<&Chain<'_>>,
    ) -> Result<Loaded, RegistryError> {
        if chain.is_some_and(Chain::has_webhooks) {
            self.reload(key).await
        } else {
            self.load(key).await
        }
    }
}

/// Calls the mutating webhooks for a create or update. Returns the object if they changed it.
pub(super) async fn mutate(
    chain: &Chain<'_>,
    name: &str,
    old: Option<&Value>,
    mut object: Value,
) -> Result<Option<Value>, RegistryError> {
    if !chain.mutate(name, old, &mut object).await? {
        return Ok(None);
    }
    check_size(&mut object)?;
    Ok(Some(object))
}

/// Restores the field owners of a mutated object: no manager owns what webhooks add.
pub(super) fn keep_owners(mutated: &mut Value, before: &Value) {
    let managed = before["metadata"].get("managedFields").cloned();
    set_or_remove(&mut mutated["metadata"], "managedFields", managed);
}

/// The error for a mutated object that cannot be decoded.
pub(super) fn malformed(error: Invalid) -> RegistryError {
    bad_mutation(&format!("returned a malformed object: {error}"))
}
