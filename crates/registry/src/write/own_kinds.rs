//! Write rules of Quorate's own kinds.

use quorate_objects::Kind;
use quorate_objects::own::operation::{self, Operation};
use quorate_store::Consistency;
use serde_json::Value;

use super::strategy::Strategy;
use crate::error::RegistryError;
use crate::options::{Subresource, WriteOptions};
use crate::registry::Registry;

/// How many unfinished operations of one type clients can have in a namespace.
const MAX_UNFINISHED: usize = 100;

impl Registry {
    pub(super) async fn check_own_create(
        &self,
        kind: &Kind,
        new: &Value,
        options: &WriteOptions,
    ) -> Result<(), RegistryError> {
        if !self.has_own_kinds() {
            // Another master may have finalized a moment ago.
            self.sync_cache(Consistency::Linearizable).await?;
        }
        if !self.has_own_kinds() {
            return Err(RegistryError::BadRequest(format!(
                "{} need cluster version 4: upgrade all masters, then run `quorate upgrade finalize`",
                kind.resource()
            )));
        }
        if let Some(remedy) = instead_of_creating(kind).filter(|_| options.user.is_some()) {
            let text = format!("only the masters create {}; {remedy}", kind.resource());
            return Err(RegistryError::Forbidden(text));
        }
        if *kind != operation::KIND || options.user.is_none() {
            return Ok(());
        }
        let type_ = serde_json::from_value(new["spec"]["type"].clone()).ok();
        let all = self.cache().list(&operation::KIND, new["metadata"]["namespace"].as_str());
        let all = all.iter().filter_map(|object| object.typed::<Operation>().ok());
        let alike = all.filter(|one| one.spec.type_ == type_ && !one.status.phase.is_finished());
        if alike.count() < MAX_UNFINISHED {
            return Ok(());
        }
        Err(RegistryError::Forbidden(format!(
            "the namespace has {MAX_UNFINISHED} unfinished operations of this type; wait, or cancel some"
        )))
    }
}

/// What a client can do about a kind that it cannot create.
fn instead_of_creating(kind: &Kind) -> Option<&'static str> {
    match kind.kind {
        "Certificate" => Some("annotate an Ingress with quorate.dev/acme=true"),
        "ClusterConfig" => Some("edit the one named `cluster`"),
        "Fault" => Some("run `quorate chaos drill`"),
        "Image" => Some("run `quorate image push`"),
        "VolumeBackup" => Some("run `quorate volume backup`, or create an Operation"),
        _ => None,
    }
}

/// Controllers act on a status, so no role can grant writing it.
pub(super) fn check_writer(
    kind: &Kind,
    subresource: Subresource,
    options: &WriteOptions,
) -> Result<(), RegistryError> {
    if kind.is_own() && subresource == Subresource::Status && options.user.is_some() {
        let text = format!("only the masters write the status of {}", kind.resource());
        return Err(RegistryError::Forbidden(text));
    }
    Ok(())
}

pub(super) struct Operations;

impl Strategy for Operations {
    /// A deleted operation stays until it has finished or is undone. A finalizer could be removed.
    fn is_held(&self, value: &Value) -> bool {
        matches!(value["status"]["phase"].as_str(), Some("Pending" | "Running" | "Undoing"))
    }
}
