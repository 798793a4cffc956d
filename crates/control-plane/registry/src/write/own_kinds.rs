//! Write rules of Quorate's own kinds.

use k8s_openapi::api::authentication::v1::UserInfo;
use quorate_objects::Kind;
use quorate_objects::own::operation::{self, Operation};
use quorate_objects::own::release::{self, Identity, Release};
use serde_json::{Value, json};

use super::strategy::Strategy;
use crate::error::RegistryError;
use crate::options::{Subresource, WriteOptions};
use crate::registry::Registry;

/// How many unfinished operations of one type, or releases, clients can have in a namespace.
const MAX_UNFINISHED: usize = 100;
/// Leaves room for the status, which holds the previous state of the project.
const MAX_RELEASE_BYTES: usize = 512 << 10;

impl Registry {
    pub(super) fn check_own_create(
        &self,
        kind: &Kind,
        new: &Value,
        options: &WriteOptions,
    ) -> Result<(), RegistryError> {
        if let Some(remedy) = instead_of_creating(kind).filter(|_| options.user.is_some()) {
            let text = format!("only the masters create {}; {remedy}", kind.resource());
            return Err(RegistryError::Forbidden(text));
        }
        if *kind == release::KIND && options.user.is_some() {
            return self.check_release(new);
        }
        if *kind != operation::KIND || options.user.is_none() {
            return Ok(());
        }
        let type_ = serde_json::from_value(new["spec"]["type"].clone()).ok();
        if type_ == Some(operation::Type::Deploy) {
            let text =
                "only the masters create operations of the type Deploy; run `quorate compose up`";
            return Err(RegistryError::Forbidden(text.into()));
        }
        let all = self.cache().list(&operation::KIND, new["metadata"]["namespace"].as_str());
        let all = all.iter().filter_map(|object| object.typed::<Operation>().ok());
        let alike =
            all.filter(|one| one.spec.work.type_() == type_ && !one.status.phase.is_finished());
        if alike.count() < MAX_UNFINISHED {
            return Ok(());
        }
        Err(RegistryError::Forbidden(format!(
            "the namespace has {MAX_UNFINISHED} unfinished operations of this type; wait, or cancel some"
        )))
    }

    fn check_release(&self, new: &Value) -> Result<(), RegistryError> {
        let size = new.to_string().len();
        if size > MAX_RELEASE_BYTES {
            return Err(RegistryError::BadRequest(format!(
                "the release has {size} bytes, and the limit is {MAX_RELEASE_BYTES}; split the project"
            )));
        }
        let all = self.cache().list(&release::KIND, new["metadata"]["namespace"].as_str());
        let all = all.iter().filter_map(|object| object.typed::<Release>().ok());
        if all.filter(|one| !one.status.phase.is_finished()).count() < MAX_UNFINISHED {
            return Ok(());
        }
        Err(RegistryError::Forbidden(format!(
            "the namespace has {MAX_UNFINISHED} unfinished releases; wait, or delete some"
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

pub(super) struct Releases;

impl Strategy for Releases {
    /// The leader acts as this user, so the record is in the status, which no client can write.
    fn record_creator(&self, new: &mut Value, user: Option<&UserInfo>) {
        let Some(UserInfo { username, uid, groups, extra }) = user.cloned() else { return };
        new["status"]["user"] = username.unwrap_or_default().into();
        new["status"]["identity"] = json!(Identity {
            uid: uid.unwrap_or_default(),
            groups: groups.unwrap_or_default(),
            extra: extra.unwrap_or_default(),
        });
    }

    /// Its operation needs it to go back.
    fn is_held(&self, value: &Value) -> bool {
        matches!(value["status"]["phase"].as_str(), Some("Running" | "Undoing"))
    }
}
