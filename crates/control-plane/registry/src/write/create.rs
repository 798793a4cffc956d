//! Object creation: admission, and then allocations, quota and the transaction.

use std::sync::Arc;

use quorate_objects::{
    Decoded, Defaulted, FieldError, FieldValidation, Kind, Typed, decode_complete,
    decode_reporting, kinds,
};
use serde_json::Value;

use super::admit::{Candidate, keep_owners, malformed, mutate};
use super::allocation::Allocations;
use super::prepare::{keep_metadata, prepare_create, set_or_remove};
use super::request_id::{Record, WriteEffect};
use super::{MAX_ATTEMPTS, kind_of, own_keys, strategy, to_value};
use crate::admission::Operation;
use crate::admission::chain::{Chain, Subject};
use crate::error::RegistryError;
use crate::object::{Object, ObjectKey, metadata_mut};
use crate::options::{Origin, Subresource, WriteOptions};
use crate::placement::as_pod;
use crate::registry::Registry;
use crate::txn::{Found, Outcome, TxnBuilder, check_size, encode};

const NAME_SUFFIX_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// Whether a controller creates the object from a stored template.
fn is_derived(kind: &Kind, options: &WriteOptions) -> bool {
    let derived = [&kinds::POD, &kinds::REPLICA_SET, &kinds::JOB, &kinds::PERSISTENT_VOLUME_CLAIM];
    options.origin.copies_templates() && derived.contains(&kind)
}

/// A new object that has passed every admission step except quota.
struct Admitted {
    key: ObjectKey,
    value: Value,
    /// The typed form of `value`, apart from `managedFields`, if it is available.
    decoded: Option<Decoded>,
    /// The cached revision of the namespace (0: not cached), if its labels select plugins.
    namespace_revision: Option<u64>,
}

/// The result of one transaction.
enum Attempt {
    Created(Arc<Object>),
    /// The namespace, a quota or an allocation changed concurrently.
    Conflict,
    /// Admission saw an earlier revision of the namespace than this one.
    NamespaceChanged(u64),
}

impl Registry {
    /// Creates an object. Sets name (from generateName), uid, creationTimestamp, generation.
    /// Under [`FieldValidation::Warn`], a built-in kind's unknown fields become the last warnings.
    ///
    /// # Errors
    /// [`RegistryError::AlreadyExists`]; [`RegistryError::Invalid`]; [`RegistryError::NotFound`] or
    /// [`RegistryError::Forbidden`] if the namespace is missing or terminating; and the usual write
    /// errors.
    pub async fn create(
        &self,
        value: Value,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        let kind = kind_of(&value)?;
        let mut unknown = Vec::new();
        let write = Box::pin(self.try_create(kind, value, &mut unknown, options));
        let created = match &options.request_id {
            Some(id) => Box::pin(self.once(id, kind, write, |object, _| object)).await?,
            None => write.await?,
        };
        // A custom resource may have been converted, so its fields need not be the client's.
        if !kind.is_custom() {
            for field in &unknown {
                options.warnings.add(&field.to_string());
            }
        }
        Ok(created)
    }

    async fn try_create(
        &self,
        kind: &'static Kind,
        mut value: Value,
        unknown: &mut Vec<FieldError>,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        check_size(&mut value)?;
        if !value["metadata"].is_object() || (kind.has_status && !value["status"].is_null()) {
            // Check the metadata and status before `prepare_create` overwrites or drops them.
            (value, *unknown) = decode_reporting(&value, kind, options.field_validation)?;
        }
        if kind.is_own() {
            self.check_own_create(kind, &value, options)?;
        }
        // A master creates its own kinds together with their status.
        let keeps_status = kind.is_own() && options.user.is_none();
        let status = value.get("status").filter(|_| keeps_status).cloned();
        let prefix = prepare_create(kind, &mut value);
        if let Some(status) = status {
            value["status"] = status;
        }
        // A template is a client's input too. A holder pod, which a PVC owns, has no template.
        let is_holder = *kind == kinds::POD
            && value["metadata"]["ownerReferences"][0]["kind"] == "PersistentVolumeClaim";
        if options.user.is_some() || (is_derived(kind, options) && !is_holder) {
            own_keys::protect(kind, &mut value, &Value::Null, &options.warnings);
            own_keys::check(kind, &value, &Value::Null)?;
        }
        self.catch_up_for(options.into()).await?;
        for _ in 0..MAX_ATTEMPTS {
            if let Some(prefix) = &prefix {
                value["metadata"]["name"] = format!("{prefix}{}", random_suffix()).into();
            }
            let text = |field: &str| value["metadata"][field].as_str().unwrap_or_default();
            let key = ObjectKey::new(kind, text("namespace"), text("name"));
            // The object already has its name, because some defaults derive from it.
            let mut new = decode_complete(&value, kind, options.field_validation)?;
            unknown.append(&mut new.unknown);
            let mut admitted = self.admit_create(key, new, prefix.is_some(), options).await?;
            match self.commit_create(&mut admitted, options).await {
                Ok(Attempt::Created(object)) => {
                    // Only the stored Service has its allocations.
                    let parsed = (*kind != kinds::SERVICE).then_some(&admitted.value);
                    self.admitter().warn(&object, parsed, &options.warnings);
                    return Ok(object);
                }
                Ok(Attempt::NamespaceChanged(revision)) => {
                    self.inner.cache.wait(revision, self.inner.options.request_timeout).await?;
                }
                Ok(Attempt::Conflict) => break,
                Err(RegistryError::AlreadyExists { .. }) if prefix.is_some() => {}
                Err(error) => return Err(error),
            }
        }
        Err(RegistryError::contended())
    }

    /// Creates an object from its typed form.
    ///
    /// # Errors
    /// The same as [`Self::create`].
    pub async fn create_typed<T: Typed>(
        &self,
        object: &T,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        self.create(to_value(object)?, options).await
    }

    /// Mutates and validates a new object, whose name may be `generated`. Holds no lock, because it
    /// may call webhooks.
    async fn admit_create(
        &self,
        key: ObjectKey,
        mut new: Defaulted,
        generated: bool,
        options: &WriteOptions,
    ) -> Result<Admitted, RegistryError> {
        let kind = key.kind;
        // Read before the plugins read it, so that a concurrent change is noticed.
        let namespace = self.inner.cache.get(&kinds::NAMESPACE, "", &key.namespace);
        let subject = Subject {
            operation: Operation::Create,
            kind,
            subresource: "",
            namespace: &key.namespace,
        };
        let chain = self.chain(subject, options.into());
        let selects = kind.namespaced && (chain.is_active() || *kind == kinds::POD);
        let namespace_revision = selects.then(|| namespace.map_or(0, |found| found.revision));
        // The manager must not own what admission fills in, so its fields are recorded first.
        let owners =
            options.field_manager.as_deref().map(|name| owners(kind, &mut new.value, name));
        self.admitter().admit_pod(kind, &mut new)?;
        let Defaulted { mut value, mut decoded, .. } = new;
        let verdict = kind.validate_decoded(&value, decoded.as_ref());
        if let Some(owners) = owners {
            set_or_remove(&mut value["metadata"], "managedFields", owners);
        }
        let complete = self.admitter().is_admitted(kind, &value)
            && !chain.has_webhooks()
            && !chain.uses_runtime_class(&value);
        let inherited = match verdict {
            Err(invalid) if is_derived(kind, options) => {
                kind.validate_derived(&value)?;
                invalid.errors
            }
            Err(invalid) if complete => return Err(invalid.into()),
            _ => Vec::new(),
        };
        if !complete {
            decoded = None;
            self.admitter().mutate(kind, &mut value)?;
            chain.apply_runtime_class(&key.name, &mut value)?;
            if chain.has_webhooks() {
                Box::pin(self.mutate_create(&chain, &key, generated, &mut value)).await?;
            }
            kind.validate_except(&value, &inherited)?;
        }
        super::status_quantities::validate(kind, &value, &Value::Null)?;
        crate::admission::node_features::validate(self.admitter().cache, kind, &value)?;
        strategy::of(kind).record_creator(&mut value, options.user.as_deref());
        let (name, subresource) = (key.name.as_str(), Subresource::Main);
        let candidate = Candidate { kind, name, subresource, old: None, new: &value };
        self.validate(Some(&chain), candidate, options).await?;
        Ok(Admitted { key, value, decoded, namespace_revision })
    }

    /// Calls the mutating webhooks, and defaults their result like a client's object.
    async fn mutate_create(
        &self,
        chain: &Chain<'_>,
        key: &ObjectKey,
        generated: bool,
        value: &mut Value,
    ) -> Result<(), RegistryError> {
        let (kind, mut sent) = (key.kind, value.clone());
        if generated {
            metadata_mut(&mut sent).remove("name");
        }
        let name = if generated { "" } else { key.name.as_str() };
        let Some(mut mutated) = mutate(chain, name, None, sent).await? else { return Ok(()) };
        keep_metadata(&mut mutated, value);
        keep_owners(&mut mutated, value);
        if kind.has_status {
            // The initial status derives from the spec: a pod's QoS class, for example.
            set_or_remove(&mut mutated, "status", None);
        }
        let mut new =
            decode_complete(&mutated, kind, FieldValidation::Ignore).map_err(malformed)?;
        self.admitter().admit_pod(kind, &mut new)?;
        *value = new.value;
        self.admitter().mutate(kind, value)?;
        chain.apply_runtime_class(&key.name, value)
    }

    /// Charges the quotas and stores the object, under the namespace's quota lock. Retries
    /// conflicts without admitting the object again.
    async fn commit_create(
        &self,
        new: &mut Admitted,
        options: &WriteOptions,
    ) -> Result<Attempt, RegistryError> {
        let namespace = new.key.namespace.as_str();
        let lock =
            self.quotas().has_quotas(namespace).then(|| self.inner.quota_locks.of(namespace));
        let _guard = match &lock {
            Some(lock) => Some(lock.lock().await),
            None => None,
        };
        for round in 0..MAX_ATTEMPTS {
            match self.create_once(new, round > 0, options).await? {
                Attempt::Conflict => {}
                settled => return Ok(settled),
            }
        }
        Ok(Attempt::Conflict)
    }

    async fn create_once(
        &self,
        new: &mut Admitted,
        bypass_cache: bool,
        options: &WriteOptions,
    ) -> Result<Attempt, RegistryError> {
        let (key, kind) = (&new.key, new.key.kind);
        let (mut allocated, allocations) =
            strategy::of(kind).allocate(self, &new.value, None).await?.unzip();
        let (value, allocations) =
            (allocated.as_mut().unwrap_or(&mut new.value), allocations.unwrap_or_default());
        let mut txn = TxnBuilder::default();
        txn.essential = options.origin.is_essential();
        txn.record = Record::of(options.request_id.as_ref(), WriteEffect::Created, key);
        txn.expect(key.store_key(), 0);
        if kind.namespaced {
            let (ns_key, revision) = self.namespace_revision(key, bypass_cache).await?;
            if new.namespace_revision.is_some_and(|admitted| admitted != revision) {
                return Ok(Attempt::NamespaceChanged(revision));
            }
            txn.expect(ns_key.store_key(), revision);
        }
        allocations.add_to(&mut txn, key);
        self.quotas().count(key, value, bypass_cache).await?.add_to(&mut txn)?;
        if let Some((definition, revision)) = self.definition_revision(key, bypass_cache).await? {
            txn.expect(definition.store_key(), revision);
        }
        let places = self.inner.placements.is_open();
        let mut pod = places.then(|| as_pod(kind, value, new.decoded.take())).flatten();
        let unbound_status = pod.as_ref().and_then(|_| value.get("status").cloned());
        // Schedule last, after all other checks have passed. A retry leaves the pod to the
        // scheduler's regular queue.
        let placement = match &mut pod {
            Some(pod) if !bypass_cache => self.inner.placements.place(value, pod, options).await,
            _ => None,
        };
        let stored = encode(value)?;
        if let Some(placement) = &placement {
            placement.add_to(&mut txn);
            // A retry writes the pod unbound.
            set_or_remove(value, "status", unbound_status);
            set_or_remove(&mut value["spec"], "nodeName", None);
        }
        txn.put(key.store_key(), stored.clone());
        if options.dry_run {
            if self.load(key).await.is_ok() {
                return Err(already_exists(key));
            }
            return Ok(Attempt::Created(Arc::new(Object::decode(kind, &stored, 0)?)));
        }
        let fence = options.origin.fence().or(placement.as_ref().map(|placement| placement.fence));
        let written = self.commit_object(key, txn, &stored, pod, fence).await;
        if let Some(placement) = placement {
            placement.report_outcome(&written);
        }
        let (outcome, seen) = match written {
            // The placement's term has ended; retry with the pod unbound.
            Err(RegistryError::Fenced(_)) if options.origin == Origin::AnyMaster => {
                return Ok(Attempt::Conflict);
            }
            written => written?,
        };
        match outcome {
            Outcome::Done(revision) => {
                Ok(Attempt::Created(Arc::new(Object::of_stored(kind, seen, &stored, revision)?)))
            }
            Outcome::Failed(found) => {
                check_found(key, &allocations, &found).map(|()| Attempt::Conflict)
            }
        }
    }

    /// The key and revision of the object's namespace, which must exist and not be terminating.
    async fn namespace_revision(
        &self,
        key: &ObjectKey,
        bypass_cache: bool,
    ) -> Result<(ObjectKey, u64), RegistryError> {
        let ns_key = ObjectKey::new(&kinds::NAMESPACE, "", &key.namespace);
        let cached = self.inner.cache.get(&kinds::NAMESPACE, "", &key.namespace);
        let namespace = match cached.filter(|namespace| !bypass_cache && !namespace.is_deleting()) {
            Some(namespace) => namespace,
            None => self.reload(&ns_key).await?.object,
        };
        if namespace.is_deleting() {
            return Err(terminating(key));
        }
        Ok((ns_key, namespace.revision))
    }

    /// For a custom resource, the key and revision of its CRD, which must not be terminating.
    async fn definition_revision(
        &self,
        key: &ObjectKey,
        bypass_cache: bool,
    ) -> Result<Option<(ObjectKey, u64)>, RegistryError> {
        if !key.kind.is_custom() {
            return Ok(None);
        }
        let kind = &kinds::CUSTOM_RESOURCE_DEFINITION;
        let definition = ObjectKey::new(kind, "", &key.kind.resource());
        let cached = self.inner.cache.get(kind, "", &definition.name).filter(|_| !bypass_cache);
        let found = match cached {
            Some(found) => found,
            None => self.reload(&definition).await?.object,
        };
        if found.is_deleting() {
            let text = "create not allowed while custom resource definition is terminating";
            return Err(RegistryError::Forbidden(text.into()));
        }
        Ok(Some((definition, found.revision)))
    }
}

/// The `managedFields` of a new object that `manager` has written. Removes those that it came with.
fn owners(kind: &Kind, value: &mut Value, manager: &str) -> Option<Value> {
    metadata_mut(value).remove("managedFields");
    crate::patch::apply::record(kind, value, &Value::Null, manager, Subresource::Main);
    metadata_mut(value).remove("managedFields")
}

fn random_suffix() -> String {
    (0..5)
        .map(|_| {
            char::from(NAME_SUFFIX_ALPHABET[rand::random_range(0..NAME_SUFFIX_ALPHABET.len())])
        })
        .collect()
}

/// Returns the error for a failed create transaction, or `Ok` if a retry can succeed.
fn check_found(
    key: &ObjectKey,
    allocations: &Allocations,
    found: &Found,
) -> Result<(), RegistryError> {
    if found.get(&key.store_key()).is_some() {
        return Err(already_exists(key));
    }
    allocations.check_conflicts(key, found)?;
    if !key.kind.namespaced {
        return Ok(());
    }
    let ns_key = ObjectKey::new(&kinds::NAMESPACE, "", &key.namespace);
    let namespace = found.object(&ns_key)?.ok_or_else(|| ns_key.not_found())?;
    if namespace.is_deleting() { Err(terminating(key)) } else { Ok(()) }
}

fn terminating(key: &ObjectKey) -> RegistryError {
    let ObjectKey { kind, namespace, name } = key;
    RegistryError::Forbidden(format!(
        "{} \"{name}\" is forbidden: unable to create new content in namespace {namespace} \
         because it is being terminated",
        kind.resource()
    ))
}

fn already_exists(key: &ObjectKey) -> RegistryError {
    RegistryError::AlreadyExists { resource: key.kind.resource(), name: key.name.clone() }
}

#[cfg(test)]
#[path = "create_test.rs"]
mod tests;
