//! Write path. This file has the update loop, which retries when a concurrent writer changes the
//! same keys.

mod admit;
pub(crate) mod allocation;
mod batch;
mod create;
pub(crate) mod delete;
pub(crate) mod events;
pub(crate) mod evict;
mod extended_resources;
pub(crate) mod images;
mod own_keys;
mod own_kinds;
mod prepare;
mod purge;
pub(crate) mod request_id;
mod resize;
pub(crate) mod revocation;
mod signing_request;
pub(crate) mod status_metadata;
mod status_quantities;
mod strategy;
pub mod succession;
mod version_gate;

use std::sync::Arc;

use bytes::Bytes;
use quorate_objects::{FieldError, Invalid, Kind, Typed, decode_with, kinds};
use serde_json::Value;

use self::allocation::Allocations;
use self::prepare::can_delete;
use self::request_id::{Record, WriteEffect};
use crate::admission::builtin::Admitter;
use crate::admission::quota::QuotaCheck;
use crate::error::RegistryError;
use crate::object::pod_status_patch::Edited;
use crate::object::precondition::{self, MODIFIED_MESSAGE, uid_mismatch};
use crate::object::{Object, ObjectKey};
use crate::options::{Subresource, WriteOptions};
use crate::registry::Registry;
use crate::txn::{Loaded, Outcome, TxnBuilder, check_length, check_size, encode};

/// Attempts of one request when it conflicts with concurrent writers.
const MAX_ATTEMPTS: usize = 32;

/// Computes an object's new content; `None` leaves it unchanged.
pub(crate) type Edit<'a> = dyn FnMut(&Object) -> Result<Option<Edited>, RegistryError> + Send + 'a;

/// The new content of an updated object.
enum Replacement {
    Object(Value),
    /// JSON that is ready to store.
    Text(Bytes),
}

impl Registry {
    fn admitter(&self) -> Admitter<'_> {
        Admitter { cache: &self.inner.cache }
    }

    fn quotas(&self) -> QuotaCheck<'_> {
        QuotaCheck { cache: &self.inner.cache, sealer: &self.inner.proposer.sealer }
    }

    /// Replaces an object, except for its status. A resourceVersion in the metadata is a
    /// precondition; without one, the update is unconditional.
    ///
    /// # Errors
    /// [`RegistryError::NotFound`], [`RegistryError::Conflict`], [`RegistryError::Invalid`].
    pub async fn update(
        &self,
        value: Value,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        self.replace(value, Subresource::Main, options).await
    }

    /// Replaces an object's status, ignoring the rest of `value` unless
    /// [`WriteOptions::status_metadata`] is set.
    ///
    /// # Errors
    /// The same as [`Self::update`].
    pub async fn update_status(
        &self,
        value: Value,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        self.replace(value, Subresource::Status, options).await
    }

    /// Replaces one subresource of an object, ignoring the rest of `value`.
    ///
    /// # Errors
    /// The same as [`Self::update`].
    pub async fn replace(
        &self,
        mut value: Value,
        subresource: Subresource,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        let kind = kind_of(&value)?;
        check_size(&mut value)?;
        let value = decode_with(value, kind, options.field_validation)?;
        let metadata = &value["metadata"];
        let text = |field: &str| metadata[field].as_str().unwrap_or_default();
        let key = ObjectKey::new(kind, text("namespace"), text("name"));
        if key.name.is_empty() {
            let error = FieldError::required("metadata.name", "");
            return Err(Invalid::new(kind, "", vec![error]).into());
        }
        let given = precondition::revision(&key, &value)?;
        let options = WriteOptions { revision: options.revision.or(given), ..options.clone() };
        self.edit(&key, subresource, &options, &mut |old| match precondition::uid(&value) {
            Some(uid) if uid != old.uid() => Err(key.conflict(uid_mismatch(uid, old.uid()))),
            _ => Ok(Some(value.clone().into())),
        })
        .await
    }

    /// Read-modify-write of an object, excluding its status, retried on conflicts. The closure may
    /// run several times, and returns false to leave the object unchanged.
    ///
    /// # Errors
    /// The same as [`Self::update`]; [`RegistryError::BadRequest`] if `kind` does not match `T`.
    pub async fn modify<T: Typed>(
        &self,
        kind: &'static Kind,
        namespace: &str,
        name: &str,
        options: &WriteOptions,
        mut change: impl FnMut(&mut T) -> bool + Send,
    ) -> Result<Arc<Object>, RegistryError> {
        let key = typed_key::<T>(kind, namespace, name)?;
        self.edit(&key, Subresource::Main, options, &mut |old| change_typed(old, &mut change)).await
    }

    /// [`Self::modify`] for the status: other changes are dropped.
    ///
    /// # Errors
    /// The same as [`Self::modify`].
    pub async fn modify_status<T: Typed>(
        &self,
        kind: &'static Kind,
        namespace: &str,
        name: &str,
        options: &WriteOptions,
        mut change: impl FnMut(&mut T) -> bool + Send,
    ) -> Result<Arc<Object>, RegistryError> {
        let key = typed_key::<T>(kind, namespace, name)?;
        self.edit(&key, Subresource::Status, options, &mut |old| change_typed(old, &mut change))
            .await
    }

    /// The common path of all updates. Idempotent if the options have a request ID.
    pub(crate) async fn edit(
        &self,
        key: &ObjectKey,
        subresource: Subresource,
        options: &WriteOptions,
        edit: &mut Edit<'_>,
    ) -> Result<Arc<Object>, RegistryError> {
        own_kinds::check_writer(key.kind, subresource, options)?;
        let Some(id) = &options.request_id else {
            return self.try_edit(key, subresource, options, edit).await;
        };
        let write = Box::pin(self.try_edit(key, subresource, options, edit));
        Box::pin(self.once(id, key.kind, write, |object, _| object)).await
    }

    /// Loads, edits, admits and writes, and starts over on a conflict.
    async fn try_edit(
        &self,
        key: &ObjectKey,
        subresource: Subresource,
        options: &WriteOptions,
        edit: &mut Edit<'_>,
    ) -> Result<Arc<Object>, RegistryError> {
        let done = |object: Arc<Object>| {
            // The writer of a status is a controller, which cannot act on a warning.
            if matches!(subresource, Subresource::Main | Subresource::EphemeralContainers) {
                self.admitter().warn(&object, None, &options.warnings);
            }
            object
        };
        let chain = self.update_chain(key, subresource, options).await?;
        let mut base = self.load_for(key, chain.as_ref()).await?;
        for _ in 0..MAX_ATTEMPTS {
            if let Some(wanted) = options.revision
                && base.object.revision != wanted
            {
                if base.verified || base.object.revision > wanted {
                    return Err(key.conflict(MODIFIED_MESSAGE));
                }
                base = self.reload(key).await?;
                continue;
            }
            let migrates = base.object.needs_conversion(key.kind);
            if migrates {
                base.object = Box::pin(self.convert(Arc::clone(&base.object), key.kind)).await?;
            }
            let edited = match edit(&base.object) {
                Ok(Some(edited)) => edited,
                Ok(None) => return Ok(done(base.object)),
                // The error may be due to a stale cache; retry on the stored object.
                Err(_) if !base.verified => {
                    base = self.reload(key).await?;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let new =
                self.admit_update(chain.as_ref(), &base.object, edited, subresource, options).await;
            let new = match new {
                Ok(Some(new)) => new,
                // Storage migration relies on a no-op write storing the new version and defaults.
                Ok(None) if migrates || base.object.has_unstored_defaults() => {
                    Replacement::Object(base.object.value())
                }
                Ok(None) if base.verified => return Ok(done(base.object)),
                Err(error) if base.verified => return Err(error),
                _ => {
                    base = self.reload(key).await?;
                    continue;
                }
            };
            match self.write(key, &base.object, new, subresource, options).await? {
                Ok(written) => return Ok(done(written)),
                Err(None) => return Err(key.not_found()),
                Err(Some(object)) => base = Loaded { object, verified: true },
            }
        }
        Err(key.conflict(MODIFIED_MESSAGE))
    }

    /// Replaces `old` by `new` in one transaction. On a conflict, the inner error holds the current
    /// object, if any.
    async fn write(
        &self,
        key: &ObjectKey,
        old: &Object,
        new: Replacement,
        subresource: Subresource,
        options: &WriteOptions,
    ) -> Result<Result<Arc<Object>, Option<Arc<Object>>>, RegistryError> {
        let record = |effect| Record::of(options.request_id.as_ref(), effect, key);
        let new = match new {
            Replacement::Object(new) => new,
            Replacement::Text(stored) => {
                check_length(key.kind.kind, &stored, old.is_deleting())?;
                let mut txn = TxnBuilder::default();
                txn.essential = is_essential(old, &Value::Null, options);
                txn.expect(key.store_key(), old.revision);
                txn.put(key.store_key(), stored.clone());
                txn.record = record(WriteEffect::Updated);
                let allocations = Allocations::default();
                return self.finish(key, old, txn, &stored, &allocations, options).await;
            }
        };
        let strategy = strategy::of(key.kind);
        let allocated = strategy.allocate(self, &new, Some(old)).await?;
        let (mut new, allocations) = allocated.unwrap_or_else(|| (new, Allocations::default()));
        let gone = can_delete(key.kind, &new);
        let mut txn = TxnBuilder::default();
        txn.essential = is_essential(old, &new, options);
        txn.expect(key.store_key(), old.revision);
        txn.record = record(if gone { WriteEffect::Deleted } else { WriteEffect::Updated });
        let stored = encode(&mut new)?;
        if gone {
            txn.delete(key.store_key());
            strategy.release(self, old, &mut txn).await?;
        } else {
            allocations.add_to(&mut txn, key);
            self.quotas().count_change(key, old, &new, subresource).await?.add_to(&mut txn)?;
            txn.put(key.store_key(), stored.clone());
        }
        self.finish(key, old, txn, &stored, &allocations, options).await
    }

    async fn finish(
        &self,
        key: &ObjectKey,
        old: &Object,
        txn: TxnBuilder,
        stored: &Bytes,
        allocations: &Allocations,
        options: &WriteOptions,
    ) -> Result<Result<Arc<Object>, Option<Arc<Object>>>, RegistryError> {
        if options.dry_run {
            return Ok(Ok(Arc::new(Object::decode(key.kind, stored, old.revision)?)));
        }
        let fence = options.origin.fence();
        let (outcome, seen) = self.commit_object(key, txn, stored, None, fence).await?;
        match outcome {
            Outcome::Done(revision) => {
                Ok(Ok(Arc::new(Object::of_stored(key.kind, seen, stored, revision)?)))
            }
            Outcome::Failed(found) => {
                let current = found.object(key)?;
                if current.as_ref().is_some_and(|current| current.revision == old.revision) {
                    allocations.check_conflicts(key, &found)?;
                }
                Ok(Err(current))
            }
        }
    }
}

/// Whether the update is accepted at the storage quota: the leader's writes, which keep workloads
/// running, and those needed to delete, drain or scale down.
fn is_essential(old: &Object, new: &Value, options: &WriteOptions) -> bool {
    let replicas = |object: &Value| object["spec"]["replicas"].as_u64();
    options.origin.is_essential()
        || old.is_deleting()
        || [&kinds::NODE, &kinds::POD_DISRUPTION_BUDGET].contains(&old.kind)
        || replicas(new).is_some_and(|new| Some(new) < replicas(&old.value()))
}

fn change_typed<T: Typed>(
    old: &Object,
    change: &mut impl FnMut(&mut T) -> bool,
) -> Result<Option<Edited>, RegistryError> {
    let mut object = T::clone(&*old.typed::<T>()?);
    if change(&mut object) { Ok(Some(to_value(&object)?.into())) } else { Ok(None) }
}

fn to_value<T: Typed>(object: &T) -> Result<Value, RegistryError> {
    object.to_value().map_err(|error| RegistryError::BadRequest(error.to_string()))
}

fn typed_key<T: Typed>(
    kind: &'static Kind,
    namespace: &str,
    name: &str,
) -> Result<ObjectKey, RegistryError> {
    if T::kind() != kind {
        return Err(RegistryError::BadRequest(format!(
            "kind mismatch: got {}, expected {}",
            T::kind().kind,
            kind.kind
        )));
    }
    Ok(ObjectKey::new(kind, namespace, name))
}

/// The kind of an object from its apiVersion and kind.
pub(crate) fn kind_of(value: &Value) -> Result<&'static Kind, RegistryError> {
    let text = |field: &str| value.get(field).and_then(Value::as_str).unwrap_or_default();
    let (api_version, kind) = (text("apiVersion"), text("kind"));
    Kind::by_gvk(api_version, kind).ok_or_else(|| {
        RegistryError::BadRequest(if kind.is_empty() {
            "Object 'Kind' is missing".into()
        } else {
            format!("no matches for kind \"{kind}\" in version \"{api_version}\"")
        })
    })
}
