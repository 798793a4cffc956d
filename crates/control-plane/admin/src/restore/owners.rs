//! Ownership index: the owner references among the objects of a snapshot or of the cluster.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use serde::Deserialize;

use super::scope::{self, Values};

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    uid: String,
    owner_references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    uid: String,
    controller: Option<bool>,
}

pub(super) struct Dependent {
    pub key: Bytes,
    /// Whether the owner is its controller.
    pub controlled: bool,
}

/// Who owns what, by store key. References to objects that do not exist are left out.
#[derive(Default)]
pub(super) struct Owners {
    dependents: HashMap<Bytes, Vec<Dependent>>,
    owners: HashMap<Bytes, Vec<Bytes>>,
    controllers: HashMap<Bytes, Bytes>,
}

impl Owners {
    pub fn of(values: &Values) -> Self {
        let (mut keys, mut references) = (HashMap::new(), Vec::new());
        for (key, value) in values.iter().filter(|(key, _)| scope::split(key).is_some()) {
            let Ok(Object { metadata }) = serde_json::from_slice(value) else { continue };
            references.extend(metadata.owner_references.into_iter().flatten().map(|r| (key, r)));
            keys.insert(metadata.uid, key);
        }
        let mut owners = Self::default();
        for (key, reference) in references {
            let Some(&owner) = keys.get(&reference.uid) else { continue };
            // As for the garbage collector, an owner in another namespace does not count.
            if scope::namespace(owner).is_some_and(|name| Some(name) != scope::namespace(key)) {
                continue;
            }
            let controlled = reference.controller == Some(true);
            if controlled {
                owners.controllers.insert(key.clone(), owner.clone());
            }
            owners.owners.entry(key.clone()).or_default().push(owner.clone());
            let dependent = Dependent { key: key.clone(), controlled };
            owners.dependents.entry(owner.clone()).or_default().push(dependent);
        }
        owners
    }

    pub fn of_dependent(&self, key: &Bytes) -> &[Bytes] {
        self.owners.get(key).map(Vec::as_slice).unwrap_or_default()
    }

    pub fn controller(&self, key: &Bytes) -> Option<&Bytes> {
        self.controllers.get(key)
    }

    /// Each owner with its direct dependents.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &Vec<Dependent>)> {
        self.dependents.iter()
    }

    /// What `owner` owns, directly or through the dependents that `follow` accepts.
    pub fn descendants(
        &self,
        owner: &Bytes,
        follow: impl Fn(&Dependent) -> bool,
    ) -> BTreeSet<Bytes> {
        let (mut found, mut pending) = (BTreeSet::new(), vec![owner]);
        while let Some(next) = pending.pop() {
            for one in self.dependents.get(next).into_iter().flatten() {
                if follow(one) && found.insert(one.key.clone()) {
                    pending.push(&one.key);
                }
            }
        }
        found
    }
}
