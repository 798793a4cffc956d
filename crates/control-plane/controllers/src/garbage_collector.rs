//! Garbage collector: deletes objects whose owners no longer exist, and processes the
//! `foregroundDeletion` and `orphan` finalizers.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use quorate_objects::{Kind, kinds, kinds::kinds as all_kinds};
use quorate_registry::{EventKind, EventType, Object, ObjectEvent, Propagation};
use serde_json::Value;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

pub struct GarbageCollector {
    pub context: Arc<Context>,
}

/// The state of the owner that an owner reference names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    /// The owner exists, or cannot be resolved (see [`owner_key`]).
    Alive,
    /// The owner is in foreground deletion, waiting for its dependents.
    Waiting,
    /// The owner does not exist.
    Gone,
}

impl GarbageCollector {
    /// Looks up the owner. An object with the same name but another UID does not count.
    fn find_owner(&self, object: &Object, reference: &OwnerReference) -> Option<Arc<Object>> {
        let Key { kind, namespace, name } = owner_key(object, reference)?;
        let found = self.context.registry().cache().get(kind, &namespace, &name);
        found.filter(|owner| owner.uid() == reference.uid)
    }

    fn owner(&self, object: &Object, reference: &OwnerReference) -> Owner {
        match self.find_owner(object, reference) {
            Some(owner) if is_waiting(&owner) => Owner::Waiting,
            None if owner_key(object, reference).is_some() => Owner::Gone,
            _ => Owner::Alive,
        }
    }

    /// The UIDs of the objects whose foreground deletion waits for `object`, directly or not.
    fn waiting_for(&self, object: &Arc<Object>) -> HashSet<String> {
        let mut found = HashSet::new();
        let mut open = vec![Arc::clone(object)];
        while let Some(next) = open.pop() {
            let references = next.meta.owner_references.iter().flatten();
            for reference in references.filter(|r| r.block_owner_deletion == Some(true)) {
                if let Some(owner) = self.find_owner(&next, reference)
                    && is_waiting(&owner)
                    && found.insert(owner.uid().to_owned())
                {
                    open.push(owner);
                }
            }
        }
        found
    }

    fn dependents(&self, object: &Object) -> Vec<Arc<Object>> {
        self.context.registry().cache().by_owner(&object.key().namespace, object.uid())
    }

    /// Deletes a dependent that has no live owner. If it has one, removes its references to gone or
    /// waiting owners instead. Returns whether any references were removed.
    async fn as_dependent(&self, object: &Arc<Object>) -> Result<bool, ControllerError> {
        let references = object.meta.owner_references.as_deref().unwrap_or_default();
        if references.is_empty() || object.is_deleting() {
            return Ok(false);
        }
        self.warn_invalid_owners(object, references);
        let states: Vec<Owner> = references.iter().map(|r| self.owner(object, r)).collect();
        if states.contains(&Owner::Alive) {
            let lost = |uid: &str| {
                references.iter().zip(&states).any(|(r, s)| r.uid == uid && *s != Owner::Alive)
            };
            let any = states.iter().any(|state| *state != Owner::Alive);
            if any {
                self.drop_references(object, lost).await?;
            }
            return Ok(any);
        }
        // It may have been orphaned, and its owner removed, since it was read.
        let now =
            self.context.registry().cache().get(object.kind, object.namespace(), object.name());
        if now.is_some_and(|now| now.meta.owner_references != object.meta.owner_references) {
            return Err(ControllerError::Conflict("its owners have changed".into()));
        }
        let waiting = states.contains(&Owner::Waiting);
        let has_dependents = !self.dependents(object).is_empty();
        let propagation = if waiting && has_dependents {
            Propagation::Foreground
        } else {
            Propagation::Background
        };
        tracing::info!(?object, "garbage-collecting object whose owners were deleted");
        self.context.delete(object.kind, &object.meta, None, propagation).await?;
        Ok(false)
    }

    /// Records the same warning event as Kubernetes.
    fn warn_invalid_owners(&self, object: &Object, references: &[OwnerReference]) {
        for one in references.iter().filter(|one| is_misplaced(object, one)) {
            let OwnerReference { api_version, kind, name, uid, .. } = one;
            let message = format!(
                "ownerRef [{api_version}/{kind}, namespace: , name: {name}, uid: {uid}] does not \
                 exist in namespace \"\""
            );
            let (event_type, reason) = (EventType::Warning, "OwnerRefInvalidNamespace");
            self.context.event_about(object, event_type, reason, &message);
        }
    }

    /// Processes the finalizers of an owner that is being deleted.
    async fn as_owner(&self, object: &Arc<Object>) -> Result<Requeue, ControllerError> {
        if !object.is_deleting() {
            return Ok(Requeue::Done);
        }
        if has_finalizer(object, ORPHAN) {
            for dependent in self.dependents(object) {
                self.drop_references(&dependent, |uid| uid == object.uid()).await?;
            }
            self.remove_finalizer(object, ORPHAN).await?;
            return Ok(Requeue::Done);
        }
        if !has_finalizer(object, FOREGROUND) {
            return Ok(Requeue::Done);
        }
        let place = Some(key_of(object));
        // A dependent that waits for this object is in an ownership cycle, and must not block it.
        let cycle = self.waiting_for(object);
        let blocks = |dependent: &Arc<Object>| {
            let references = dependent.meta.owner_references.iter().flatten();
            // A reference that does not resolve to this owner would block its deletion forever.
            let mut ours =
                references.filter(|r| r.uid == object.uid() && owner_key(dependent, r) == place);
            !cycle.contains(dependent.uid()) && ours.any(|r| r.block_owner_deletion == Some(true))
        };
        let dependents = self.dependents(object);
        if dependents.iter().any(blocks) {
            let mut let_go = false;
            for dependent in &dependents {
                let_go |= self.as_dependent(dependent).await?;
            }
            // A dependent that only lost its reference triggers no event for this owner, so
            // requeue.
            return Ok(if let_go { Requeue::After(Duration::ZERO) } else { Requeue::Done });
        }
        self.remove_finalizer(object, FOREGROUND).await?;
        Ok(Requeue::Done)
    }

    async fn drop_references(
        &self,
        object: &Object,
        doomed: impl Fn(&str) -> bool,
    ) -> Result<(), ControllerError> {
        let mut value = object.value();
        let metadata = &mut value["metadata"];
        if let Some(references) = metadata["ownerReferences"].as_array_mut() {
            references.retain(|r| !doomed(r["uid"].as_str().unwrap_or_default()));
        }
        self.context.update_value(value).await?;
        Ok(())
    }

    async fn remove_finalizer(&self, object: &Object, name: &str) -> Result<(), ControllerError> {
        let mut value = object.value();
        if let Some(Value::Array(finalizers)) = value["metadata"].get_mut("finalizers") {
            finalizers.retain(|finalizer| finalizer != name);
        }
        self.context.update_value(value).await?;
        Ok(())
    }
}

/// Whether the object is in foreground deletion.
fn is_waiting(object: &Object) -> bool {
    object.is_deleting() && has_finalizer(object, FOREGROUND)
}

fn has_finalizer(object: &Object, name: &str) -> bool {
    object.meta.finalizers.iter().flatten().any(|finalizer| finalizer == name)
}

/// Resolves the reference's kind by group and kind name, in any API version.
fn kind_of(reference: &OwnerReference) -> Option<&'static Kind> {
    let (group, _) = reference.api_version.rsplit_once('/').unwrap_or_default();
    kinds::find(|kind| kind.kind == reference.kind && kind.group == group)
}

/// Whether a cluster-scoped object names a namespaced owner, which cannot be resolved.
fn is_misplaced(object: &Object, reference: &OwnerReference) -> bool {
    kind_of(reference).is_some_and(|kind| kind.namespaced && object.namespace().is_empty())
}

/// The owner's key. `None` if its kind is not served, or a cluster-scoped object names a namespaced
/// owner.
fn owner_key(object: &Object, reference: &OwnerReference) -> Option<Key> {
    let kind = kind_of(reference).filter(|_| !is_misplaced(object, reference))?;
    let namespace = if kind.namespaced { object.namespace() } else { "" };
    Some(Key { kind, namespace: namespace.to_owned(), name: reference.name.clone() })
}

/// Whether the object has owners, or is terminating with a garbage collection finalizer.
fn concerns(object: &Object) -> bool {
    let owned = object.meta.owner_references.as_ref().is_some_and(|refs| !refs.is_empty());
    owned
        || (object.is_deleting()
            && (has_finalizer(object, ORPHAN) || has_finalizer(object, FOREGROUND)))
}

#[async_trait]
impl Controller for GarbageCollector {
    fn name(&self) -> &'static str {
        "garbage-collector"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        // Skip Event objects: they are numerous and own nothing.
        if *object.kind == kinds::EVENT {
            return Vec::new();
        }
        let mut keys = Vec::new();
        if event.kind == EventKind::Deleted {
            keys.extend(self.dependents(object).iter().map(|dependent| key_of(dependent)));
            // Its owners may be waiting for it in foreground deletion.
            let references = object.meta.owner_references.iter().flatten();
            keys.extend(references.filter_map(|reference| owner_key(object, reference)));
        } else if concerns(object) {
            keys.push(key_of(object));
        }
        keys
    }

    fn all_keys(&self) -> Vec<Key> {
        let cache = self.context.registry().cache();
        let kinds = all_kinds().into_iter().filter(|kind| **kind != kinds::EVENT);
        let objects = kinds.flat_map(|kind| cache.list(kind, None));
        objects.filter(|object| concerns(object)).map(|object| key_of(&object)).collect()
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let found = self.context.registry().cache().get(key.kind, &key.namespace, &key.name);
        let Some(object) = found else { return Ok(Requeue::Done) };
        let requeue = self.as_owner(&object).await?;
        self.as_dependent(&object).await?;
        Ok(requeue)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::Deployment;
    use quorate_objects::{Selector, pod};
    use serde_json::json;

    use super::*;
    use crate::fake::{Cluster, bare_pod, deployment};
    use crate::workloads::pod_control::Workload;

    #[tokio::test]
    async fn an_orphan_survives_reconciles_that_began_before_the_deletion() {
        let cluster = Cluster::new(0).await;
        let stored = cluster.create(deployment("web", 1, "a")).await;
        let owner = stored.typed::<Deployment>().unwrap();
        let mut dependent = bare_pod("web", "a");
        dependent["metadata"]["ownerReferences"] = json!([pod::controller_reference(&*owner)]);
        let dependent = cluster.create(dependent).await;
        let context = cluster.context();
        let collector = GarbageCollector { context: Arc::clone(&context) };
        cluster.delete_with(&kinds::DEPLOYMENT, "web", Propagation::Orphan).await;
        cluster.settle().await;
        collector.reconcile(&key_of(&stored)).await.unwrap();
        cluster.settle().await;

        assert!(collector.as_dependent(&dependent).await.is_err());
        let workload =
            Workload { context: &context, owner: &*owner, selector: Selector::everything() };
        assert!(workload.claim(|_| true).await.is_err());
        assert!(
            cluster.get(&kinds::POD, "web").unwrap()["metadata"]["ownerReferences"][0].is_null()
        );
    }
}
