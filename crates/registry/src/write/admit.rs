//! Admission of updates, and of the subresources whose requests are not stored objects.

use quorate_objects::{FieldValidation, decode_with};
use serde_json::Value;

use super::prepare::{finish_update, merge_update, set_or_remove};
use crate::admission::Operation;
use crate::admission::chain::{Chain, Requester, Subject, bad_mutation};
use crate::error::RegistryError;
use crate::object::pod_status_patch::Edited;
use crate::object::{Object, ObjectKey};
use crate::options::{Subresource, WriteOptions};
use crate::registry::Registry;
use crate::txn::{Loaded, check_size};

impl Registry {
    /// Admits a connection to an object's `exec`, `attach`, `portforward` or `proxy` subresource.
    /// `connection` is its options object, such as a PodExecOptions.
    ///
    /// # Errors
    /// [`RegistryError::Denied`]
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
    /// [`RegistryError::Denied`]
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
            // Admitted as the creation of a Binding.
            Subresource::Bind => return Ok(None),
        };
        self.active_chain(Operation::Update, key, subresource, options.into()).await
    }

    /// Loads the object that a request changes. A request that fails on a cached object is repeated
    /// on the stored one, so one that calls webhooks starts there.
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

/// Prepares an update and passes it through the chain; `None` if it changes nothing.
pub(super) async fn update(
    chain: &Chain<'_>,
    stored: &Object,
    edited: Edited,
    subresource: Subresource,
    options: &WriteOptions,
) -> Result<Option<Value>, RegistryError> {
    let (kind, name, old) = (stored.kind, stored.name(), stored.value());
    let given = match edited {
        Edited::Object(value) => value,
        Edited::PodStatusPatch(part) => part.value(),
    };
    let mut new = merge_update(kind, given, &old, subresource, options.field_manager.as_deref())?;
    if chain.has_webhooks() {
        let mut mutated = new.clone();
        if chain.mutate(name, Some(&old), &mut mutated).await? {
            check_size(&mut mutated)?;
            let mutated = decode_with(mutated, kind, FieldValidation::Ignore)
                .map_err(|error| bad_mutation(&format!("returned a malformed object: {error}")))?;
            // No manager owns what webhooks add.
            let managed = new["metadata"].get("managedFields").cloned();
            new = merge_update(kind, mutated, &old, subresource, None)?;
            set_or_remove(&mut new["metadata"], "managedFields", managed);
        }
    }
    let Some(new) = finish_update(kind, new, &old, subresource)? else { return Ok(None) };
    options.admit(&new)?;
    chain.validate(name, Some(&old), Some(&new)).await?;
    Ok(Some(new))
}
