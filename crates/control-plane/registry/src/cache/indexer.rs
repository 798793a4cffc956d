//! Indexer: the cached objects at one revision, indexed by kind, namespace, owner and node.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use quorate_objects::{Kind, kinds, node};

use super::listing::SortKey;
use crate::object::{Object, ObjectKey};

type Indexed = HashMap<String, BTreeMap<ObjectKey, Arc<Object>>>;

/// The objects and their indexes, all at one revision.
#[derive(Default)]
pub struct View {
    pub(crate) revision: u64,
    objects: HashMap<&'static Kind, BTreeMap<String, BTreeMap<String, Arc<Object>>>>,
    /// By the owner's uid, and then by the dependent's namespace.
    by_owner: HashMap<String, Indexed>,
    by_node: Indexed,
    /// Pods without a controller, by namespace.
    orphan_pods: Indexed,
    pub(crate) lost_nodes: BTreeSet<String>,
}

impl View {
    /// The store revision that this view reflects.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    #[must_use]
    pub fn get(&self, kind: &'static Kind, namespace: &str, name: &str) -> Option<&Arc<Object>> {
        let namespace = if kind.namespaced { namespace } else { "" };
        self.objects.get(kind)?.get(namespace)?.get(name)
    }

    /// All objects of a kind, in order of namespace and name.
    pub fn iter(
        &self,
        kind: &'static Kind,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &Arc<Object>> {
        let namespace = namespace.filter(|ns| kind.namespaced && !ns.is_empty());
        let all = self.objects.get(kind).into_iter();
        let (one, many) = match namespace {
            Some(namespace) => (all.clone().next().and_then(|m| m.get(namespace)), None),
            None => (None, Some(all.flat_map(BTreeMap::values))),
        };
        one.into_iter().chain(many.into_iter().flatten()).flat_map(BTreeMap::values)
    }

    /// The objects of [`Self::iter`] that sort after `after`, found without visiting the others.
    pub(super) fn iter_after<'a>(
        &'a self,
        kind: &'static Kind,
        namespace: Option<&'a str>,
        after: SortKey<'a>,
    ) -> impl Iterator<Item = &'a Arc<Object>> {
        let only = namespace.filter(|ns| kind.namespaced && !ns.is_empty());
        let first = after.0.max(only.unwrap_or_default());
        let all = self.objects.get(kind).into_iter();
        all.flat_map(move |namespaces| namespaces.range::<str, _>((Included(first), Unbounded)))
            .take_while(move |(namespace, _)| only.is_none_or(|only| only == namespace.as_str()))
            .flat_map(move |(namespace, names)| {
                let start = if namespace == after.0 { Excluded(after.1) } else { Unbounded };
                names.range::<str, _>((start, Unbounded)).map(|(_, object)| object)
            })
    }

    /// The dependents of the object with `uid` in `namespace`. An owner reference can name any uid,
    /// so it counts only within the owner's namespace. A cluster-scoped owner (`""`) can have
    /// dependents in every namespace.
    pub fn by_owner(&self, namespace: &str, uid: &str) -> impl Iterator<Item = &Arc<Object>> {
        let all = self.by_owner.get(uid);
        let one = all.filter(|_| !namespace.is_empty()).and_then(|all| all.get(namespace));
        let every = all.filter(|_| namespace.is_empty()).into_iter().flat_map(HashMap::values);
        one.into_iter().chain(every).flat_map(BTreeMap::values)
    }

    /// The pods bound to a node.
    pub fn pods_on(&self, node: &str) -> impl Iterator<Item = &Arc<Object>> {
        self.by_node.get(node).into_iter().flat_map(BTreeMap::values)
    }

    /// The pods of a namespace that no controller owns.
    pub fn orphan_pods(&self, namespace: &str) -> impl Iterator<Item = &Arc<Object>> {
        self.orphan_pods.get(namespace).into_iter().flat_map(BTreeMap::values)
    }

    /// Stores `new` under `key`, or removes the object if it is `None`. Returns the previous
    /// object.
    pub(crate) fn replace(
        &mut self,
        key: &ObjectKey,
        new: Option<Arc<Object>>,
    ) -> Option<Arc<Object>> {
        let namespaces = self.objects.entry(key.kind).or_default();
        let names = namespaces.entry(key.namespace.clone()).or_default();
        let old = match &new {
            Some(new) => names.insert(key.name.clone(), Arc::clone(new)),
            None => names.remove(&key.name),
        };
        if names.is_empty() {
            namespaces.remove(&key.namespace);
            if namespaces.is_empty() {
                self.objects.remove(key.kind);
            }
        }
        if let Some(old) = &old {
            // Most updates change only the status; the new version then overwrites the entries.
            if !new.as_ref().is_some_and(|new| has_same_entries(old, new)) {
                self.index(key, old, false);
            }
            old.mark_superseded(new.as_deref());
        }
        if let Some(new) = &new {
            self.index(key, new, true);
        }
        old
    }

    /// Re-decodes the custom resources of a CRD whose identity or defaults have changed.
    pub(crate) fn refresh_custom_resources(&mut self, definition: &str) {
        let Some(kind) = kinds::find(|kind| kind.is_custom() && kind.resource() == definition)
        else {
            return;
        };
        let stale: Vec<_> = self
            .iter(kind, None)
            .filter(|object| !std::ptr::eq(object.kind, kind) || object.has_stale_defaults())
            .map(Arc::clone)
            .collect();
        for object in stale {
            match object.as_kind(kind) {
                Ok(renewed) => drop(self.replace(&renewed.key(), Some(Arc::new(renewed)))),
                Err(error) => {
                    tracing::error!(?object, %error, "failed to re-decode custom resource after CRD update; serving the previous version")
                }
            }
        }
    }

    fn index(&mut self, key: &ObjectKey, object: &Arc<Object>, add: bool) {
        for owner in object.meta.owner_references.iter().flatten() {
            let namespaces = self.by_owner.entry(owner.uid.clone()).or_default();
            set_index(namespaces, &key.namespace, key, object, add);
            if namespaces.is_empty() {
                self.by_owner.remove(&owner.uid);
            }
        }
        if *key.kind == kinds::POD && quorate_objects::pod::controller_of(&object.meta).is_none() {
            set_index(&mut self.orphan_pods, &key.namespace, key, object, add);
        }
        if *key.kind == kinds::NODE {
            self.lost_nodes.remove(&key.name);
            if add && is_lost(object) {
                self.lost_nodes.insert(key.name.clone());
            }
        }
        // Only pods have this field.
        if let Some(node) = object.field("spec.nodeName").filter(|node| !node.is_empty()) {
            set_index(&mut self.by_node, node, key, object, add);
        }
    }

    pub(crate) fn keys(&self) -> Vec<ObjectKey> {
        let kinds = self.objects.values();
        let objects = kinds.flat_map(BTreeMap::values).flat_map(BTreeMap::values);
        objects.map(|object| object.key()).collect()
    }
}

/// Whether `new` is in every index entry that `old` is in.
fn has_same_entries(old: &Object, new: &Object) -> bool {
    let node = old.field("spec.nodeName");
    old.meta.owner_references == new.meta.owner_references
        && (node.is_none() || node == new.field("spec.nodeName"))
}

/// Whether the node is unreachable. A substring search avoids decoding most nodes.
fn is_lost(object: &Object) -> bool {
    object.mentions(node::UNREACHABLE)
        && object.typed::<Node>().is_ok_and(|object| node::is_down(&object))
}

fn set_index(index: &mut Indexed, at: &str, key: &ObjectKey, object: &Arc<Object>, add: bool) {
    if add {
        index.entry(at.to_owned()).or_default().insert(key.clone(), Arc::clone(object));
        return;
    }
    if let Some(entries) = index.get_mut(at) {
        entries.remove(key);
        if entries.is_empty() {
            index.remove(at);
        }
    }
}
