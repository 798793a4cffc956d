//! Restore selection: the whole cluster, one namespace or named objects, and their store keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_objects::names;
use quorate_proto::v1::{RestoreObject, RestoreSelection};

use super::merge::{is_deleting, parse};
use super::owners::Owners;
use super::scope::{self, NAMESPACES, Values};
use crate::{AdminError, Result};

const MAX_OBJECTS: usize = 1000;
/// Limit on each part of an object's key.
const MAX_NAME_BYTES: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// All objects, and the applications' etcd keys.
    Cluster,
    /// A namespace and its objects.
    Namespace(String),
    /// The objects with these store keys, and those that they own.
    Objects(BTreeSet<Bytes>),
}

impl TryFrom<RestoreSelection> for Selection {
    type Error = AdminError;

    fn try_from(RestoreSelection { namespace, objects }: RestoreSelection) -> Result<Self> {
        let invalid = |text: String| Err(AdminError::Invalid(text));
        match (namespace.is_empty(), objects.len()) {
            (false, 0) if names::dns1123_label(&namespace).is_ok() => {
                Ok(Self::Namespace(namespace))
            }
            (false, 0) => invalid(format!("{namespace:.100} is not a valid namespace name")),
            (true, 1..=MAX_OBJECTS) => {
                objects.iter().map(object_key).collect::<Result<_>>().map(Self::Objects)
            }
            _ => invalid(format!("select either a namespace, or 1 to {MAX_OBJECTS} objects")),
        }
    }
}

fn object_key(RestoreObject { resource, namespace, name }: &RestoreObject) -> Result<Bytes> {
    for (field, value) in [("resource", resource), ("namespace", namespace), ("name", name)] {
        let missing = value.is_empty() && field != "namespace";
        if missing || value.contains('/') || value.len() > MAX_NAME_BYTES {
            return Err(AdminError::Invalid(format!(
                "the {field} of a selected object must have 1 to {MAX_NAME_BYTES} bytes and no \"/\""
            )));
        }
    }
    let name = if namespace.is_empty() { name.clone() } else { format!("{namespace}/{name}") };
    Ok(scope::key(resource, &name).into())
}

impl Selection {
    /// Whether the user has asked for this very object.
    pub(super) fn names(&self, key: &Bytes) -> bool {
        matches!(self, Self::Objects(named) if named.contains(key))
    }

    /// The selected keys of the snapshot and of the cluster, each given with its owners.
    pub(super) fn keys(
        &self,
        (saved, saved_owners): (&Values, &Owners),
        (current, current_owners): (&Values, &Owners),
    ) -> Result<BTreeSet<Bytes>> {
        let all = saved.keys().chain(current.keys());
        match self {
            Self::Cluster => Ok(all.cloned().collect()),
            Self::Namespace(name) => {
                let own = Bytes::from(scope::key(NAMESPACES, name));
                require(saved, &own)?;
                let inside = all.filter(|key| scope::namespace(key) == Some(name.as_str()));
                Ok(inside.cloned().chain([own]).collect())
            }
            Self::Objects(named) => {
                let mut keys = named.clone();
                for key in named {
                    require(saved, key)?;
                    keys.extend(saved_owners.descendants(key, |_| true));
                    keys.extend(current_owners.descendants(key, |_| true));
                }
                for key in named {
                    check_controller(key, saved_owners, &keys)?;
                }
                Ok(keys)
            }
        }
    }
}

/// A misspelt name must not pass as an object to delete.
fn require(saved: &Values, key: &Bytes) -> Result<()> {
    let what = scope::describe(key);
    if !scope::is_restored(&scope::kept(), key) {
        return Err(AdminError::Invalid(format!(
            "{what} cannot be restored: nodes, Events, operations and the cluster's credentials \
             never roll back"
        )));
    }
    match saved.get(key) {
        Some(object) if !is_deleting(&parse(object)) => Ok(()),
        Some(_) => Err(AdminError::Precondition(format!(
            "{what} was being deleted when the snapshot was taken; use an earlier one"
        ))),
        None => Err(AdminError::NotFound(format!(
            "{what} is not in the snapshot; check the name and the namespace, or use another snapshot"
        ))),
    }
}

/// A workload's controller would undo the restore of one of its parts.
fn check_controller(key: &Bytes, owners: &Owners, selected: &BTreeSet<Bytes>) -> Result<()> {
    let is_workload = |owner: &&Bytes| scope::WORKLOADS.contains(&scope::resource(owner));
    let Some(owner) = owners.controller(key).filter(is_workload) else { return Ok(()) };
    if selected.contains(owner) {
        return Ok(());
    }
    let top = owners.controller(owner).filter(is_workload).unwrap_or(owner);
    Err(AdminError::Invalid(format!(
        "{} is managed by {}; restore that instead",
        scope::describe(key),
        scope::describe(top)
    )))
}
