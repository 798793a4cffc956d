//! Volume identity: what the masters know of a PV's data, so that a volume that is missing or stale
//! is not taken for a new one. The node keeps the other half, a *mark* on the data's directory.

use std::fmt;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde::{Deserialize, Serialize};

pub use super::annotation;
use super::storage;

/// Annotation of a PV: its [`Identity`].
pub const IDENTITY: &str = "quorate.dev/identity";
/// Annotation of a PVC: the [`Loss`] of its PV, for users who may not read that.
pub const LOSS: &str = "quorate.dev/loss";
/// Annotation of a PVC: the ID of the [`Loss`] that its user accepts.
pub const ACCEPT_LOSS: &str = "quorate.dev/accept-loss";

/// The default is a volume that has been used, but not marked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    /// It has no data yet, so its node may create it.
    pub unused: bool,
    pub mark: Option<String>,
    /// The node that marked it.
    pub node: Option<String>,
    /// The pinned path that has the data, in place of the PV's Docker volume.
    pub directory: Option<String>,
    /// The uid of the PVC that has left it for another PV. Its node marks the data as stale.
    pub superseded: Option<String>,
    /// Somebody has chosen this data although it may be marked as stale. Its node undoes that.
    pub revived: bool,
    pub loss: Option<Loss>,
}

impl Identity {
    /// The identity of a PV that has just been provisioned.
    #[must_use]
    pub fn unused() -> Self {
        Self { unused: true, ..Self::default() }
    }

    /// A PV that release 0.3 provisioned counts as used, as does one with a damaged annotation.
    #[must_use]
    pub fn of(volume: &PersistentVolume) -> Self {
        if let Some(text) = annotation(&volume.metadata, IDENTITY) {
            return serde_json::from_str(text).unwrap_or_default();
        }
        let maker = annotation(&volume.metadata, storage::PROVISIONED_BY);
        let is_used = maker == Some(storage::PROVISIONER) || storage::is_adopted(volume);
        Self { unused: !is_used, ..Self::default() }
    }

    #[must_use]
    pub fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    pub fn store(&self, volume: &mut PersistentVolume) {
        let annotations = volume.metadata.annotations.get_or_insert_default();
        annotations.insert(IDENTITY.to_owned(), self.encode());
    }
}

/// What a node has in place of a volume's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Nothing, or an empty directory.
    Missing,
    /// Files without the volume's mark.
    Unmarked,
    /// A copy that a move or a restore has superseded.
    Stale,
}

/// Why no pod may start on a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Unique to this occurrence.
    pub id: String,
    pub cause: Cause,
    pub node: String,
}

impl Loss {
    /// The loss that the masters have copied to a PVC.
    #[must_use]
    pub fn of_claim(claim: &PersistentVolumeClaim) -> Option<Self> {
        serde_json::from_str(annotation(&claim.metadata, LOSS)?).ok()
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = &self.node;
        match self.cause {
            Cause::Missing => write!(f, "its data is missing on node {node}"),
            Cause::Unmarked => write!(
                f,
                "node {node} has other files in its place, or a copy without extended attributes \
                 (accepting the loss keeps and uses them)"
            ),
            Cause::Stale => {
                write!(f, "node {node} has a stale copy, which a move or a restore has superseded")
            }
        }
    }
}

/// Why the PV does not have its data, if that is known.
#[must_use]
pub fn loss(volume: &PersistentVolume) -> Option<Loss> {
    Identity::of(volume).loss
}

/// The node that watches over the PV's data while no pod uses it, and deletes it.
#[must_use]
pub fn data_node(volume: &PersistentVolume) -> Option<String> {
    if let Some(docker) = storage::docker_volume(volume).filter(|docker| !docker.node.is_empty()) {
        return Some(docker.node.to_owned());
    }
    Identity::of(volume).node.or_else(|| {
        volume.spec.as_ref().filter(|spec| spec.local.is_some() || spec.host_path.is_some())?;
        let [term] = &storage::node_affinity(volume)?.node_selector_terms[..] else { return None };
        let mut rules = term.match_expressions.iter().flatten();
        let rule = rules.find(|rule| rule.key == storage::HOSTNAME && rule.operator == "In")?;
        rule.values.as_ref().filter(|nodes| nodes.len() == 1)?.first().cloned()
    })
}
