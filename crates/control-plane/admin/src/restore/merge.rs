//! Merge rules: what an object becomes, given its versions in the snapshot and in the cluster.
//!
//! Most objects become what the snapshot has. The exceptions stand for something that a restore
//! cannot roll back: running containers, volume data and credentials.

use quorate_objects::service_account::{KEY_ID, ROOT_CA, TOKEN_SECRET_TYPE};
use quorate_objects::storage::VOLUME_PROTECTION;
use quorate_objects::{csi, volume_backup};
use quorate_store::Revision;
use serde_json::Value;

use super::pods;
use super::scope::{
    self, CLAIMS, CLUSTER_ROLE_BINDINGS, LEASES, NAMESPACES, PODS, ROLE_BINDINGS, VOLUMES, Values,
};

/// Label of the bindings that `quorate user add` creates.
const USER_LABEL: &str = "quorate.dev/user";
pub(super) const RECLAIM_POLICY: &str = "persistentVolumeReclaimPolicy";

/// What a key becomes.
pub(super) enum Target {
    /// What the cluster has now, which may be nothing.
    Current,
    /// What the snapshot has, which may be nothing.
    Saved,
    /// Nothing.
    Absent,
    /// An object that neither has exactly.
    Merged(Value),
}

/// Applies the rules, and collects what the operator should know about their results.
pub(super) struct Merger<'a> {
    /// The state to restore: see [`super::draft`].
    pub saved: &'a Values,
    /// Includes the Nodes.
    pub current: &'a Values,
    /// The revision of `current`.
    pub revision: Revision,
    /// Each warning's text, with the name of the object that it is about.
    pub warnings: Vec<(&'static str, String)>,
}

impl Merger<'_> {
    /// Decides about the object `name` (`[NAMESPACE/]NAME`), whose two versions differ.
    pub fn target(
        &mut self,
        resource: &str,
        name: &str,
        saved: Option<&Value>,
        current: Option<&Value>,
    ) -> Target {
        let namespace = name.split_once('/').map(|(namespace, _)| namespace);
        if saved.is_none() && namespace.is_some_and(|name| !self.is_saved(NAMESPACES, name)) {
            return Target::Absent;
        }
        let of_user = |object: &Value| object["metadata"]["labels"][USER_LABEL].is_string();
        match resource {
            PODS => pods::target(self, saved, current),
            VOLUMES => self.volume(name, saved, current),
            ROLE_BINDINGS | CLUSTER_ROLE_BINDINGS
                if saved.into_iter().chain(current).any(of_user) =>
            {
                if current.is_none() {
                    let text = "bindings of `quorate user add` were not restored; add the users \
                                again if they should have access";
                    self.warnings.push((text, name.to_owned()));
                }
                Target::Current
            }
            // An application may hold the Lease.
            LEASES if is_same(saved, current) => Target::Current,
            "configmaps" if name.rsplit('/').next() == Some(ROOT_CA) => Target::Current,
            // Later volume backups need its password, and a rehearsal must stay read-only.
            "secrets"
                if current.is_some() && name.split_once('/') == Some(volume_backup::SECRET) =>
            {
                Target::Current
            }
            "secrets" => secret(saved, current),
            _ => Target::Saved,
        }
    }

    fn is_saved(&self, resource: &str, name: &str) -> bool {
        self.saved.contains_key(scope::key(resource, name).as_bytes())
    }

    /// A restore never makes a PV's data eligible for deletion.
    fn volume(&mut self, name: &str, saved: Option<&Value>, current: Option<&Value>) -> Target {
        let Some(now) = current else {
            if saved.is_some_and(is_deleting) {
                return Target::Absent;
            }
            let text = "PVs deleted since the snapshot are back, but their data may be gone";
            self.warnings.push((text, name.to_owned()));
            let is_released = |saved: &&Value| {
                let claim = &saved["spec"]["claimRef"];
                !claim["uid"].is_null() && !self.has_claim(claim)
            };
            return saved.filter(is_released).map_or(Target::Saved, retained);
        };
        let claim = &now["spec"]["claimRef"];
        let keeps_claim = self.has_claim(claim);
        let retains = now["spec"][RECLAIM_POLICY] == "Retain";
        let unchanged = |saved: &&Value| {
            let same_claim = saved["spec"]["claimRef"]["uid"] == claim["uid"];
            let in_use = keeps_claim || claim["uid"].is_null();
            is_same(Some(*saved), current) && !is_deleting(saved) && same_claim && in_use
        };
        if let Some(saved) = saved.filter(unchanged) {
            if is_deleting(now) {
                let text = "PVs that were being deleted are back, but their data may be gone";
                self.warnings.push((text, name.to_owned()));
            }
            return match (with_driver_state(saved, now), retains) {
                (Some(merged), true) => retained(&merged),
                (Some(merged), false) => Target::Merged(merged),
                (None, true) => retained(saved),
                (None, false) => Target::Saved,
            };
        }
        // A PV that is being deleted still has its data while the finalizer holds it.
        let mut finalizers = now["metadata"]["finalizers"].as_array().into_iter().flatten();
        let is_protected = finalizers.any(|name| name == VOLUME_PROTECTION);
        if keeps_claim || (is_deleting(now) && !is_protected) {
            return Target::Current;
        }
        let text = "PVs without a PVC in the snapshot were kept with reclaim policy Retain; delete \
                    them when their data is no longer needed";
        self.warnings.push((text, name.to_owned()));
        let mut kept = now.clone();
        set(&mut kept, "/metadata", "deletionTimestamp", Value::Null);
        set(&mut kept, "/metadata", "deletionGracePeriodSeconds", Value::Null);
        retained(&kept)
    }

    /// Whether the PVC that `reference` names exists after the restore, and is not being deleted.
    fn has_claim(&self, reference: &Value) -> bool {
        let claim = self.saved.get(claim_key(reference).as_bytes());
        let claim = claim.map(|claim| parse(claim));
        claim.is_some_and(|claim| {
            claim["metadata"]["uid"] == reference["uid"] && !is_deleting(&claim)
        })
    }
}

/// The key of the PVC that a PV's `claimRef` names.
pub(super) fn claim_key(reference: &Value) -> String {
    scope::key(CLAIMS, &format!("{}/{}", text(&reference["namespace"]), text(&reference["name"])))
}

/// A CSI volume keeps its present size and attributes, and the finalizers of its driver's sidecars.
fn with_driver_state(saved: &Value, now: &Value) -> Option<Value> {
    if !now["spec"]["csi"]["driver"].as_str().is_some_and(csi::is_driver) {
        return None;
    }
    let mut merged = saved.clone();
    for field in ["capacity", "volumeAttributesClassName"] {
        set(&mut merged, "/spec", field, now["spec"][field].clone());
    }
    if !is_deleting(now) {
        set(&mut merged, "/metadata", "finalizers", now["metadata"]["finalizers"].clone());
    }
    Some(merged)
}

fn retained(volume: &Value) -> Target {
    let mut volume = volume.clone();
    set(&mut volume, "/spec", RECLAIM_POLICY, "Retain".into());
    Target::Merged(volume)
}

/// The token and the CA in a token Secret depend on the cluster's current keys. If the Secret is
/// gone, the token controller issues a new token.
fn secret(saved: Option<&Value>, current: Option<&Value>) -> Target {
    let Some(secret) = saved.filter(|secret| secret["type"] == TOKEN_SECRET_TYPE) else {
        return Target::Saved;
    };
    let mut secret = secret.clone();
    match current.filter(|_| is_same(saved, current)) {
        Some(current) => {
            set(&mut secret, "", "data", current["data"].clone());
            let signer = current["metadata"]["annotations"][KEY_ID].clone();
            set(&mut secret, "/metadata/annotations", KEY_ID, signer);
        }
        None => set(&mut secret, "/data", "token", Value::Null),
    }
    Target::Merged(secret)
}

/// A stored object; `Null` if it is not JSON.
pub(super) fn parse(stored: &[u8]) -> Value {
    serde_json::from_slice(stored).unwrap_or_default()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Whether both exist and have the same UID.
pub(super) fn is_same(a: Option<&Value>, b: Option<&Value>) -> bool {
    a.zip(b).is_some_and(|(a, b)| a["metadata"]["uid"] == b["metadata"]["uid"])
}

pub(super) fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Sets `field` of the map at the JSON pointer `parent`, if there is one. `Null` removes the field.
pub(super) fn set(object: &mut Value, parent: &str, field: &str, value: Value) {
    let Some(map) = object.pointer_mut(parent).and_then(Value::as_object_mut) else { return };
    if value.is_null() {
        map.remove(field);
    } else {
        map.insert(field.to_owned(), value);
    }
}
