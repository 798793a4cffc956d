//! Object deletion: grace periods, finalizers and propagation policies.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use quorate_objects::own::image;
use quorate_objects::{Kind, kinds};
use serde_json::Value;

use crate::admission::Operation;
use crate::error::RegistryError;
use crate::object::precondition::uid_mismatch;
use crate::object::{Object, ObjectKey, metadata_mut};
use crate::options::{DeleteOptions, Propagation};
use crate::registry::Registry;
use crate::txn::{Loaded, Outcome, TxnBuilder, encode};
use crate::write::prepare::can_delete;
use crate::write::request_id::{Record, WriteEffect};
use crate::write::{strategy, succession};

const MAX_ATTEMPTS: usize = 32;

/// The result of a deletion.
#[derive(Clone, Debug)]
pub struct Deleted {
    /// The object's last state if it was removed; otherwise its current, terminating state.
    pub object: Arc<Object>,
    /// Whether the object was removed from the store.
    pub gone: bool,
}

impl Deleted {
    pub(super) fn replayed(object: Arc<Object>, effect: WriteEffect) -> Self {
        Self { object, gone: effect == WriteEffect::Deleted }
    }
}

impl Registry {
    /// Deletes an object, or marks it for deletion. A running pod gets its grace period, and is
    /// removed when its agent deletes it with a grace period of 0. Finalizers block removal, and a
    /// namespace is removed after its contents.
    ///
    /// # Errors
    /// [`RegistryError::NotFound`]; [`RegistryError::Conflict`] if a precondition fails;
    /// [`RegistryError::Forbidden`] for system namespaces; [`RegistryError::Denied`].
    pub async fn delete(
        &self,
        kind: &'static Kind,
        namespace: &str,
        name: &str,
        options: &DeleteOptions,
    ) -> Result<Deleted, RegistryError> {
        let Some(id) = &options.request_id else {
            return self.try_delete(kind, namespace, name, options).await;
        };
        let write = Box::pin(self.try_delete(kind, namespace, name, options));
        Box::pin(self.once(id, kind, write, Deleted::replayed)).await
    }

    async fn try_delete(
        &self,
        kind: &'static Kind,
        namespace: &str,
        name: &str,
        options: &DeleteOptions,
    ) -> Result<Deleted, RegistryError> {
        let key = ObjectKey::new(kind, namespace, name);
        strategy::of(kind).check_delete(name)?;
        // Concurrent deletions of Images would conflict on their catalog.
        let _turn = if *kind == image::KIND {
            Some(self.inner.quota_locks.of(&format!("{namespace}/images")).lock_owned().await)
        } else {
            None
        };
        let chain = self.active_chain(Operation::Delete, &key, "", options.into()).await?;
        let mut base = self.load_for(&key, chain.as_ref()).await?;
        for _ in 0..MAX_ATTEMPTS {
            if let Err(error) = check_preconditions(&key, &base.object, options) {
                if base.verified {
                    return Err(error);
                }
                base = self.reload(&key).await?;
                continue;
            }
            if *kind == image::KIND {
                Box::pin(self.check_image_unused(&base.object, options)).await?;
            }
            let old = base.object.value();
            if let Some(chain) = &chain
                && let Err(error) = Box::pin(chain.admit_delete(name, &old)).await
            {
                if base.verified {
                    return Err(error);
                }
                base = self.reload(&key).await?;
                continue;
            }
            let new = marked(kind, &old, self.grace_seconds(&base.object, &old, options), options);
            let gone = can_delete(kind, &new);
            if new == old && !gone {
                return Ok(Deleted { object: base.object, gone: false });
            }
            match self.delete_once(&key, &base.object, new, gone, options).await? {
                Ok(object) => return Ok(Deleted { object, gone }),
                Err(None) => return Err(key.not_found()),
                Err(Some(object)) => base = Loaded { object, verified: true },
            }
        }
        Err(RegistryError::contended())
    }

    fn grace_seconds(&self, object: &Object, old: &Value, options: &DeleteOptions) -> u64 {
        let grace = strategy::of(object.kind).grace_seconds(old, options);
        // Agents and controllers ask for 0 once they know that the pod has stopped.
        let is_confirmed = options.user.is_none() && options.grace_seconds == Some(0);
        if grace > 0 || is_confirmed || *object.kind != kinds::POD {
            return grace;
        }
        if !object.typed::<Pod>().is_ok_and(|pod| succession::needs_confirmation(self, &pod)) {
            return 0;
        }
        options.warnings.add(
"the pod writes to shared storage, so it stays listed until its node reports that it has \
             stopped; if that machine is off, repeat this once the node is NotReady");
        1
    }

    async fn delete_once(
        &self,
        key: &ObjectKey,
        old: &Arc<Object>,
        mut new: Value,
        gone: bool,
        options: &DeleteOptions,
    ) -> Result<Result<Arc<Object>, Option<Arc<Object>>>, RegistryError> {
        let mut txn = TxnBuilder::default();
        txn.essential = true;
        let effect = if gone { WriteEffect::Deleted } else { WriteEffect::Updated };
        txn.record = Record::of(options.request_id.as_ref(), effect, key);
        txn.expect(key.store_key(), old.revision);
        if gone {
            txn.delete(key.store_key());
            strategy::of(key.kind).release(self, old, &mut txn).await?;
        } else {
            txn.put(key.store_key(), encode(&mut new)?);
        }
        if options.dry_run {
            return Ok(Ok(Arc::clone(old)));
        }
        match txn.commit(&self.inner.proposer, options.fence).await? {
            Outcome::Done(revision) if gone => Ok(Ok(Arc::new(old.at_revision(revision)))),
            Outcome::Done(revision) => {
                Ok(Ok(Arc::new(Object::from_value(key.kind, new, revision)?)))
            }
            Outcome::Failed(found) => found.object(key).map(Err),
        }
    }
}

pub(crate) fn check_preconditions(
    key: &ObjectKey,
    object: &Object,
    options: &DeleteOptions,
) -> Result<(), RegistryError> {
    if let Some(uid) = options.uid.as_deref().filter(|uid| *uid != object.uid()) {
        return Err(key.conflict(uid_mismatch(uid, object.uid())));
    }
    if let Some(revision) = options.revision.filter(|revision| *revision != object.revision) {
        return Err(key.conflict(format!(
            "Precondition failed: ResourceVersion in precondition: {revision}, ResourceVersion \
             in object meta: {}",
            object.revision
        )));
    }
    Ok(())
}

/// The object with its deletion timestamp, grace period and propagation finalizer set.
fn marked(kind: &Kind, old: &Value, grace: u64, options: &DeleteOptions) -> Value {
    let mut new = old.clone();
    let strategy = strategy::of(kind);
    let meta = metadata_mut(&mut new);
    let before = meta.get("deletionGracePeriodSeconds").and_then(Value::as_u64).unwrap_or(0);
    let deleting = meta.contains_key("deletionTimestamp");
    // A second deletion may only shorten the grace period.
    if !deleting || grace < before {
        let seconds = i64::try_from(grace).unwrap_or(i64::MAX);
        let until =
            quorate_objects::time::timestamp().saturating_add(SignedDuration::from_secs(seconds));
        let until = until.unwrap_or(Timestamp::MAX);
        meta.insert("deletionTimestamp".into(), quorate_objects::time::format(until).into());
        meta.insert("deletionGracePeriodSeconds".into(), grace.into());
    }
    let finalizer = match options.propagation {
        Propagation::Background => None,
        Propagation::Foreground => Some("foregroundDeletion"),
        Propagation::Orphan => Some("orphan"),
    };
    if let Some(finalizer) = finalizer.filter(|_| !deleting) {
        let finalizers = meta.entry("finalizers").or_insert_with(|| Value::Array(Vec::new()));
        if let Some(list) = finalizers.as_array_mut()
            && !list.iter().any(|known| known == finalizer)
        {
            list.push(finalizer.into());
        }
    }
    strategy.mark_deleted(&mut new);
    new
}

#[cfg(test)]
#[path = "delete_test.rs"]
mod tests;
