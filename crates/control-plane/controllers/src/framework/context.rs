//! Controller client: [`Context`] reads objects from the watch cache and writes them through the
//! registry. Every write is fenced with the leader's Raft term, so writes of a deposed leader are
//! rejected.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::{Kind, Typed, kinds, pod};
use quorate_registry::{
    Consistency, DeleteOptions, EventRecord, EventType, Object, Propagation, Registry,
    RegistryError, WriteOptions,
};
use quorate_store::Term;
use serde_json::Value;

use crate::framework::error::ControllerError;
use crate::framework::queue::Key;

/// How long a reconcile waits for the cache to reflect the controller's earlier writes.
const CACHE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before retrying a write whose outcome is unknown.
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Characters of generated name suffixes; without vowels, so that they spell no words.
const NAME_SUFFIX_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// Maximum length of a generated name's prefix, so that prefix and suffix fit in a label value.
const PREFIX_MAX: usize = 58;

/// A controller's client for reads and writes. Each controller has its own.
pub struct Context {
    registry: Registry,
    term: Term,
    component: &'static str,
    written: AtomicU64,
}

impl Context {
    /// Creates the client of one controller, whose writes are fenced with `term`.
    #[must_use]
    pub fn new(registry: Registry, term: Term, component: &'static str) -> Self {
        Self { registry, term, component, written: AtomicU64::new(0) }
    }

    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// Waits until the cache shows everything that this controller has written.
    ///
    /// # Errors
    /// If the cache does not catch up in time.
    pub async fn caught_up(&self) -> Result<(), ControllerError> {
        let revision = self.written.load(Ordering::Acquire);
        Ok(self.registry.cache().wait(revision, CACHE_TIMEOUT).await?)
    }

    /// Reads an object from the cache.
    #[must_use]
    pub fn get<T: Typed>(&self, namespace: &str, name: &str) -> Option<Arc<T>> {
        decoded(&self.registry.cache().get(T::kind(), namespace, name)?)
    }

    /// [`Context::get`] for the object of a key.
    #[must_use]
    pub fn find<T: Typed>(&self, key: &Key) -> Option<Arc<T>> {
        self.get(&key.namespace, &key.name)
    }

    /// [`Context::find`], unless the object is being deleted.
    #[must_use]
    pub fn live<T: Typed>(&self, key: &Key) -> Option<Arc<T>> {
        self.find::<T>(key).filter(|object| object.metadata().deletion_timestamp.is_none())
    }

    /// Checks that `owner` may still gain dependents. Call it after reading them: one that a deletion
    /// has just orphaned would otherwise get its reference back, and be garbage-collected.
    ///
    /// # Errors
    /// [`ControllerError::Conflict`] if it was deleted since it was read.
    pub fn check_can_adopt<T: Typed>(&self, owner: &T) -> Result<(), ControllerError> {
        let meta = owner.metadata();
        let [namespace, name] =
            [&meta.namespace, &meta.name].map(|it| it.as_deref().unwrap_or_default());
        match self.registry.cache().get(T::kind(), namespace, name) {
            Some(now) if now.meta.uid == meta.uid && now.meta.deletion_timestamp.is_none() => {
                Ok(())
            }
            _ => Err(ControllerError::Conflict(format!("the owner {name} was deleted"))),
        }
    }

    /// [`Context::get`] for an object whose absence has a meaning.
    ///
    /// # Errors
    /// If it exists, but cannot be decoded.
    pub fn try_get<T: Typed>(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<T>>, ControllerError> {
        let found = self.registry.cache().get(T::kind(), namespace, name);
        Ok(found.map(|object| object.typed()).transpose()?)
    }

    /// Lists the objects of a type from the cache.
    #[must_use]
    pub fn list<T: Typed>(&self, namespace: Option<&str>) -> Vec<Arc<T>> {
        let all = self.registry.cache().list(T::kind(), namespace);
        all.iter().filter_map(decoded).collect()
    }

    /// The dependents of `owner` that are of type `T`.
    #[must_use]
    pub fn owned<T: Typed>(&self, owner: &ObjectMeta) -> Vec<Arc<T>> {
        let namespace = owner.namespace.as_deref().unwrap_or_default();
        self.owned_in(namespace, owner.uid.as_deref().unwrap_or_default())
    }

    /// The dependents that have `owner` as their controller.
    pub(crate) fn controlled<T: Typed>(&self, owner: &ObjectMeta) -> Vec<Arc<T>> {
        let uid = owner.uid.as_deref().unwrap_or_default();
        let mut all = self.owned::<T>(owner);
        all.retain(|one| pod::controller_of(one.metadata()).is_some_and(|of| of.uid == uid));
        all
    }

    /// [`Context::owned`] for the owner with `uid` in `namespace`.
    #[must_use]
    pub fn owned_in<T: Typed>(&self, namespace: &str, uid: &str) -> Vec<Arc<T>> {
        let owned = self.registry.cache().by_owner(namespace, uid);
        owned.iter().filter(|object| object.kind == T::kind()).filter_map(decoded).collect()
    }

    /// Returns the pods with Ready=Unknown for those on unreachable nodes, whatever they last
    /// reported. The result is for decisions only and must never be written back.
    #[must_use]
    pub fn as_known(&self, mut pods: Vec<Arc<Pod>>) -> Vec<Arc<Pod>> {
        let lost = self.registry.cache().lost_nodes();
        if lost.is_empty() {
            return pods;
        }
        let is_lost = |object: &Pod| pod::node_name(object).is_some_and(|node| lost.contains(node));
        for object in pods.iter_mut().filter(|object| pod::is_ready(object) && is_lost(object)) {
            pod::set_condition(Arc::make_mut(object), "Ready", "Unknown", None, None);
        }
        pods
    }

    /// Whether a namespace is being deleted, so that nothing can be created in it.
    #[must_use]
    pub fn is_terminating(&self, namespace: &str) -> bool {
        let found = self.registry.cache().get(&kinds::NAMESPACE, "", namespace);
        found.is_some_and(|namespace| namespace.is_deleting())
    }

    /// The keys of all objects of a kind.
    #[must_use]
    pub fn keys(&self, kind: &'static Kind) -> Vec<Key> {
        self.registry.cache().list(kind, None).iter().map(|object| key_of(object)).collect()
    }

    /// Creates an object. A `generateName` is resolved here, so that a create with an unknown
    /// outcome can be retried under the same name without creating a duplicate.
    ///
    /// # Errors
    /// If the registry fails the write.
    pub async fn create<T: Typed>(&self, object: &T) -> Result<Arc<Object>, ControllerError> {
        let mut value = object.to_value()?;
        let meta = &value["metadata"];
        if meta["name"].as_str().is_none_or(str::is_empty) {
            let prefix = meta["generateName"].as_str().unwrap_or_default();
            value["metadata"]["name"] = generated_name(prefix).into();
        }
        let mut unknown = false;
        loop {
            let result = self.registry.create(value.clone(), &self.options()).await;
            match self.noted(result) {
                Err(ControllerError::OutcomeUnknown(_)) => unknown = true,
                // The previous attempt succeeded: a random name is unlikely to collide otherwise.
                Err(ControllerError::AlreadyExists(_)) if unknown => {
                    let text = |field: &str| value["metadata"][field].as_str().unwrap_or_default();
                    let (namespace, name) = (text("namespace"), text("name"));
                    let consistency = Consistency::Linearizable;
                    let read = self.registry.get(T::kind(), namespace, name, consistency).await;
                    return self.noted(read);
                }
                settled => return settled,
            }
            tokio::time::sleep(WRITE_RETRY_DELAY).await;
        }
    }

    /// Replaces an object (not its status); its resourceVersion is the precondition.
    ///
    /// # Errors
    /// If the registry fails the write.
    pub async fn update<T: Typed>(&self, object: &T) -> Result<Arc<Object>, ControllerError> {
        self.update_value(object.to_value()?).await
    }

    /// [`Context::update`] for an untyped object.
    ///
    /// # Errors
    /// If the registry fails the write.
    pub async fn update_value(&self, value: Value) -> Result<Arc<Object>, ControllerError> {
        let result = self.registry.update(value, &self.options()).await;
        self.noted(result)
    }

    /// Replaces an object's status; its resourceVersion is the precondition.
    ///
    /// # Errors
    /// If the registry fails the write.
    pub async fn update_status<T: Typed>(
        &self,
        object: &T,
    ) -> Result<Arc<Object>, ControllerError> {
        let result = self.registry.update_status(object.to_value()?, &self.options()).await;
        self.noted(result)
    }

    /// Changes an object's status, again after a conflict, unless `change` returns false.
    ///
    /// # Errors
    /// If the registry fails the write.
    pub async fn change_status<T: Typed>(
        &self,
        namespace: &str,
        name: &str,
        change: impl FnMut(&mut T) -> bool + Send,
    ) -> Result<Arc<Object>, ControllerError> {
        let options = self.options();
        self.noted(self.registry.modify_status(T::kind(), namespace, name, &options, change).await)
    }

    /// Deletes an object, with its UID as a precondition. Succeeds if the object is already gone.
    ///
    /// # Errors
    /// If the registry fails the write.
    pub async fn delete(
        &self,
        kind: &'static Kind,
        meta: &ObjectMeta,
        grace_seconds: Option<u32>,
        propagation: Propagation,
    ) -> Result<(), ControllerError> {
        let options = DeleteOptions {
            uid: meta.uid.clone(),
            grace_seconds,
            propagation,
            fence: Some(self.term),
            ..DeleteOptions::default()
        };
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let name = meta.name.as_deref().unwrap_or_default();
        loop {
            let result = self.registry.delete(kind, namespace, name, &options).await;
            match self.noted(result.map(|deleted| deleted.object)) {
                // Retry until the outcome is known, or the controller might delete a second object
                // in its place.
                Err(ControllerError::OutcomeUnknown(_)) => {
                    tokio::time::sleep(WRITE_RETRY_DELAY).await
                }
                Err(ControllerError::NotFound(_)) | Ok(_) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    /// [`Context::delete`] with the default grace period, leaving dependents to the garbage collector.
    pub(crate) async fn remove(
        &self,
        kind: &'static Kind,
        meta: &ObjectMeta,
    ) -> Result<(), ControllerError> {
        self.delete(kind, meta, None, Propagation::Background).await
    }

    /// Records a Kubernetes Event about an object.
    pub fn event<T: Typed>(&self, about: &T, event_type: EventType, reason: &str, message: &str) {
        self.registry.events().record(EventRecord {
            object: reference_to(about),
            event_type,
            reason: reason.to_owned(),
            message: message.to_owned(),
            component: self.component.to_owned(),
            host: None,
            fence: Some(self.term),
        });
    }

    /// [`Context::event`] for an untyped object.
    pub fn event_about(&self, object: &Object, kind: EventType, reason: &str, message: &str) {
        let (component, fence) = (self.component, Some(self.term));
        let record = EventRecord::about(object, kind, reason, message, component, fence);
        self.registry.events().record(record);
    }

    fn options(&self) -> WriteOptions {
        WriteOptions::fenced(self.term)
    }

    /// Records the revision of a successful write, for [`Context::caught_up`].
    pub(crate) fn noted(
        &self,
        result: Result<Arc<Object>, RegistryError>,
    ) -> Result<Arc<Object>, ControllerError> {
        let object = result?;
        self.written.fetch_max(object.revision, Ordering::AcqRel);
        Ok(object)
    }
}

#[must_use]
pub fn key_of(object: &Object) -> Key {
    Key::new(object.kind, object.namespace(), object.name())
}

pub(crate) fn reference_to<T: Typed>(object: &T) -> ObjectReference {
    let meta = object.metadata();
    ObjectReference {
        api_version: Some(T::kind().api_version()),
        kind: Some(T::kind().kind.to_owned()),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        ..ObjectReference::default()
    }
}

/// The key of an object's controlling owner, if that owner is of this kind.
#[must_use]
pub fn controller_key(kind: &'static Kind, meta: &ObjectMeta) -> Option<Key> {
    let owner = pod::controller_of(meta)?;
    (owner.kind == kind.kind && owner.api_version == kind.api_version()).then(|| Key {
        kind,
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: owner.name.clone(),
    })
}

fn decoded<T: Typed>(object: &Arc<Object>) -> Option<Arc<T>> {
    let typed = object.typed::<T>();
    typed
        .inspect_err(|error| tracing::error!(?object, %error, "failed to decode cached object"))
        .ok()
}

fn generated_name(prefix: &str) -> String {
    let suffix = (0..5).map(|_| {
        char::from(NAME_SUFFIX_ALPHABET[rand::random_range(0..NAME_SUFFIX_ALPHABET.len())])
    });
    prefix.chars().take(PREFIX_MAX).chain(suffix).collect()
}

/// The controller of an object, if it exists and is a `T`.
pub(crate) fn owner<T: Typed>(context: &Context, of: &impl Typed) -> Option<Arc<T>> {
    let meta = of.metadata();
    let reference = pod::controller_of(meta).filter(|owner| owner.kind == T::kind().kind)?;
    let found = context.get::<T>(meta.namespace.as_deref().unwrap_or_default(), &reference.name)?;
    (found.metadata().uid.as_ref() == Some(&reference.uid)).then_some(found)
}
