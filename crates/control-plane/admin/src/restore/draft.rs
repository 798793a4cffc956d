//! Restore draft: the state to restore. It starts as the selected part of the snapshot, and the
//! rules that span several objects then edit it, so that the running applications are not harmed.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::Value;

use super::merge::{is_deleting, is_same, parse, set};
use super::owners::Owners;
use super::plan::Current;
use super::scope::{self, CRDS, NAMESPACES, QUOTAS, Values};
use super::selection::Selection;
use super::{dependencies, identities, images, partial, pins, protected, services, workloads};
use crate::Result;

/// The state to restore, between the snapshot and the cluster.
pub(super) struct Draft<'a> {
    pub saved: &'a Values,
    pub current: &'a Values,
    pub saved_owners: Owners,
    pub current_owners: Owners,
    /// The keys that the restore may change.
    pub selected: BTreeSet<Bytes>,
    /// The values to restore. A key that is not selected has its current value.
    pub wanted: Values,
    /// Each warning's text, with the name of the object that it is about.
    pub warnings: Vec<(&'static str, String)>,
}

impl<'a> Draft<'a> {
    /// Selects from the snapshot, and applies the rules.
    pub fn build(saved: &'a Values, current: &'a Current, selection: &Selection) -> Result<Self> {
        let mut draft = Self {
            saved,
            current: &current.values,
            saved_owners: Owners::of(saved),
            current_owners: Owners::of(&current.values),
            selected: BTreeSet::new(),
            wanted: current.values.clone(),
            warnings: Vec::new(),
        };
        let keys =
            selection.keys((saved, &draft.saved_owners), (draft.current, &draft.current_owners))?;
        let kept = scope::kept();
        for key in keys {
            if scope::is_restored(&kept, &key) && !current.leased.contains(&key) {
                draft.select(key);
            }
        }
        let is_partial = *selection != Selection::Cluster;
        if is_partial {
            partial::add_prerequisites(&mut draft)?;
            // Their objects are not restored with them, so they must not be deleted in between.
            draft.update_in_place(CRDS, &[]);
        }
        protected::keep_policies(&mut draft, selection);
        draft.update_in_place(NAMESPACES, &[]);
        draft.update_in_place(QUOTAS, &["status"]);
        pins::keep(&mut draft);
        protected::keep_objects(&mut draft, selection);
        workloads::roll_back(&mut draft);
        services::roll_back(&mut draft);
        dependencies::keep(&mut draft, selection);
        identities::keep(&mut draft);
        draft.relink_owners();
        if is_partial {
            services::allocate(&mut draft)?;
            partial::check(&mut draft)?;
        }
        images::bring_back(&mut draft);
        Ok(draft)
    }

    /// Adds a key to the restore, with its value in the snapshot.
    pub fn select(&mut self, key: Bytes) {
        self.write(&key, self.saved.get(&key).cloned());
        self.selected.insert(key);
    }

    pub fn write(&mut self, key: &Bytes, value: Option<Bytes>) {
        match value {
            Some(value) => self.wanted.insert(key.clone(), value),
            None => self.wanted.remove(key),
        };
    }

    /// Leaves a key as the cluster has it, which may be absent.
    pub fn keep(&mut self, key: &Bytes) {
        self.write(key, self.current.get(key).cloned());
    }

    pub fn put(&mut self, key: &Bytes, object: &Value) {
        if self.now(key).as_ref() == Some(object) {
            self.keep(key);
        } else {
            self.write(key, Some(object.to_string().into()));
        }
    }

    /// The object as it is to be restored.
    pub fn get(&self, key: &[u8]) -> Option<Value> {
        object(&self.wanted, key)
    }

    /// The object as the cluster has it.
    pub fn now(&self, key: &[u8]) -> Option<Value> {
        object(self.current, key)
    }

    pub fn changes(&self, key: &[u8]) -> bool {
        self.wanted.get(key) != self.current.get(key)
    }

    pub fn selected_of(&self, resource: &str) -> Vec<Bytes> {
        let prefix = Bytes::from(scope::key(resource, ""));
        let keys = self.selected.range(prefix.clone()..);
        keys.take_while(|key| key.starts_with(&prefix)).cloned().collect()
    }

    /// The keys of a resource that the restore changes.
    pub fn changed(&self, resource: &str) -> Vec<Bytes> {
        let mut keys = self.selected_of(resource);
        keys.retain(|key| self.changes(key));
        keys
    }

    /// The keys of a resource after the restore, selected or not, in `namespace` or everywhere.
    pub fn list(&self, resource: &str, namespace: Option<&str>) -> Vec<Bytes> {
        let inside = namespace.map(|name| format!("{name}/")).unwrap_or_default();
        let prefix = Bytes::from(scope::key(resource, &inside));
        let keys = self.wanted.range(prefix.clone()..).map(|(key, _)| key);
        keys.take_while(|key| key.starts_with(&prefix)).cloned().collect()
    }

    pub fn warn(&mut self, text: &'static str, key: &[u8]) {
        self.warnings.push((text, scope::describe(key)));
    }

    /// Objects of `resource` that were recreated keep their present identity, and all keep `fields`.
    fn update_in_place(&mut self, resource: &str, fields: &[&str]) {
        for key in self.changed(resource) {
            let Some((saved, now)) = self.get(&key).zip(self.now(&key)) else { continue };
            if is_same(Some(&saved), Some(&now)) || !is_deleting(&saved) {
                self.put(&key, &with_identity(saved, &now, fields));
            }
        }
    }

    /// Points restored objects at owners that now have another UID, and releases them from owners
    /// that are gone and not selected. The garbage collector would delete them otherwise.
    fn relink_owners(&mut self) {
        let mut links = Vec::new();
        for (owner, dependents) in self.saved_owners.iter() {
            if self.wanted.get(owner) == self.saved.get(owner) {
                continue;
            }
            let uid = |object: Option<Value>| object.map(|one| one["metadata"]["uid"].clone());
            let (old, new) = (uid(object(self.saved, owner)), uid(self.get(owner)));
            if old != new && (new.is_some() || !self.selected.contains(owner)) {
                let changed = dependents.iter().filter(|one| self.changes(&one.key));
                links.extend(changed.map(|one| (one.key.clone(), old.clone(), new.clone())));
            }
        }
        links.sort_by(|a, b| a.0.cmp(&b.0));
        for (key, old, new) in links {
            let Some(old) = old else { continue };
            if self.replace_owner(&key, &old, new.as_ref()) && new.is_none() {
                self.warn("objects were restored without their owner, which is gone", &key);
            }
        }
    }

    /// Changes or removes the reference to the owner with the UID `old`. Returns whether it had one.
    pub fn replace_owner(&mut self, key: &Bytes, old: &Value, new: Option<&Value>) -> bool {
        let Some(mut object) = self.get(key) else { return false };
        let mut owners = items(&object["metadata"]["ownerReferences"]).to_vec();
        let Some(at) = owners.iter().position(|owner| owner["uid"] == *old) else { return false };
        match new {
            Some(uid) => set(&mut owners[at], "", "uid", uid.clone()),
            None => drop(owners.remove(at)),
        }
        let owners = if owners.is_empty() { Value::Null } else { owners.into() };
        set(&mut object, "/metadata", "ownerReferences", owners);
        self.put(key, &object);
        true
    }
}

/// The object at `key`; `None` also if the value is damaged.
pub(super) fn object(values: &Values, key: &[u8]) -> Option<Value> {
    values.get(key).map(|value| parse(value)).filter(|object| object["metadata"].is_object())
}

/// The elements of a JSON array, if it is one.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// `saved` as an update of `now`: with its identity, a generation that follows its own, and its
/// top-level `fields`.
pub(super) fn with_identity(mut saved: Value, now: &Value, fields: &[&str]) -> Value {
    for field in ["uid", "creationTimestamp"] {
        set(&mut saved, "/metadata", field, now["metadata"][field].clone());
    }
    for field in fields {
        set(&mut saved, "", field, now[*field].clone());
    }
    let step = i64::from(saved["spec"] != now["spec"]);
    let generation = now["metadata"]["generation"].as_i64().map(|n| n.saturating_add(step));
    set(&mut saved, "/metadata", "generation", generation.into());
    // Field managers and their timestamps alone are no reason for a write.
    let mut unchanged = saved.clone();
    set(&mut unchanged, "/metadata", "managedFields", now["metadata"]["managedFields"].clone());
    if unchanged == *now { unchanged } else { saved }
}

/// Sets an annotation. `Null` removes it.
pub(super) fn annotate(object: &mut Value, name: &str, value: Value) {
    if !value.is_null() && object["metadata"]["annotations"].is_null() {
        set(object, "/metadata", "annotations", Value::Object(serde_json::Map::new()));
    }
    set(object, "/metadata/annotations", name, value);
}
