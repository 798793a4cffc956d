//! Operation kind: its types, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::define::define;
use crate::error::{Errors, FieldError};
use crate::kind::{Column, Kind, OnRestore, Ops, Typed};
use crate::validation::names;
use crate::values::time;

/// The namespace of the operations that concern the whole cluster.
pub const CLUSTER_NAMESPACE: &str = "kube-system";
const MAX_CLAIMS: usize = 32;
const MAX_REMOVED: usize = 200;
const MAX_REQUEST_BYTES: usize = 200;
const MIN_UPGRADE_SECONDS: u32 = 5;

/// Operation.
pub static KIND: Kind = Kind {
    group: super::GROUP,
    version: "v1",
    kind: "Operation",
    plural: "operations",
    singular: "operation",
    short_names: &[],
    categories: &[],
    namespaced: true,
    has_status: true,
    // One that came back would run again.
    on_restore: OnRestore::Keep,
    selectable: &["spec.type", "status.phase"],
    columns: &[
        Column::new("NAME"),
        Column::new("TYPE"),
        Column::new("PVCS"),
        Column::new("PHASE"),
        Column::new("STEP"),
        Column::new("AGE"),
        Column::new("MESSAGE"),
    ],
    ops: Ops::of::<Operation>(),
};

define! {
    /// A change in several steps, which the leader either finishes or undoes. Deleting it cancels it.
    Operation("operations", NamespaceResourceScope) { spec: Spec, status: Status }
}

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Type {
    BackUpVolume,
    RestoreVolume,
    MoveVolumes,
    UndoRestore,
    CheckBackups,
    PruneBackups,
    RotateCA,
    FinishCARotation,
    EnableEncryption,
    RotateEncryptionKey,
    EncryptNetwork,
    DecryptNetwork,
    Deploy,
    Upgrade,
}

impl Type {
    /// Whether it acts within its namespace, and not on the whole cluster.
    #[must_use]
    pub fn is_namespaced(self) -> bool {
        self == Self::Deploy || self.has_claims()
    }

    /// Whether it acts on PVCs.
    #[must_use]
    pub fn has_claims(self) -> bool {
        matches!(
            self,
            Self::BackUpVolume
                | Self::RestoreVolume
                | Self::MoveVolumes
                | Self::UndoRestore
                | Self::CheckBackups
                | Self::PruneBackups
        )
    }
}

/// What to do. Only `cancel` can change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    /// Required. The types that name no PVC or project belong in the namespace kube-system.
    #[serde(rename = "type")]
    pub type_: Option<Type>,
    /// Undoes the operation, unless it is committed.
    pub cancel: Option<bool>,
    /// One PVC or, for MoveVolumes, all local PVCs of their pods.
    pub claims: Option<Vec<String>>,
    /// Deploy: the project of the Release that owns the operation.
    pub project: Option<String>,
    /// MoveVolumes: the target. RestoreVolume: where to create the volume; by default, on its present node.
    pub node: Option<String>,
    /// BackUpVolume: afterwards, read and verify all backups.
    pub verify: Option<bool>,
    /// BackUpVolume: it serves the PVC's schedule.
    pub scheduled: Option<bool>,
    /// RestoreVolume: the ID of the backup; by default, the newest.
    pub backup: Option<String>,
    /// RestoreVolume: use the backups of this PVC.
    pub from: Option<String>,
    /// RestoreVolume: confirms that this node is down, so that the PVC's pods on it may be force-deleted.
    pub lost_node: Option<String>,
    /// BackUpVolume, RestoreVolume: the ID of the request in the PVC's annotations that it serves.
    pub request: Option<String>,
    /// MoveVolumes: delete the pods instead of evicting them. FinishCARotation: leave nodes behind.
    pub force: Option<bool>,
    /// PruneBackups: the names of what to delete, from the VolumeBackup's `status.leftovers`. Without any,
    /// it only updates that list.
    pub remove: Option<Vec<String>>,
    /// MoveVolumes: only check that the move is possible.
    pub dry_run: Option<bool>,
    /// MoveVolumes: how long the pods may be stopped; 900 by default. EncryptNetwork, DecryptNetwork:
    /// how long the nodes may take for each step; 60 by default. Upgrade: how long each master or agent may
    /// take to be healthy again; 300 by default.
    pub timeout_seconds: Option<u32>,
}

impl Spec {
    /// A spec without settings.
    #[must_use]
    pub fn of(type_: Type) -> Self {
        Self { type_: Some(type_), ..Self::default() }
    }

    #[must_use]
    pub fn claims(&self) -> &[String] {
        self.claims.as_deref().unwrap_or_default()
    }
}

/// Where an operation is in its life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Phase {
    #[default]
    Pending,
    Running,
    Undoing,
    Succeeded,
    Failed,
    Cancelled,
}

impl Phase {
    #[must_use]
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled)
    }

    /// Whether it has begun, and not finished.
    #[must_use]
    pub fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Undoing)
    }
}

/// The progress, from which a new leader continues.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// Failed and Cancelled mean that all steps have been undone.
    pub phase: Phase,
    /// The step that is being run or undone.
    pub step: Option<String>,
    /// It can no longer be undone, so a step that fails is retried.
    pub committed: bool,
    /// Deploy: some services did not return to the previous release.
    pub partly_undone: bool,
    /// What it is doing or waiting for.
    pub message: Option<String>,
    /// Why it is or was undone.
    pub error: Option<String>,
    /// Why the last attempt at the present step failed.
    pub step_error: Option<String>,
    /// What it has done so far, as its command prints it.
    pub log: Vec<Line>,
    /// When it left the queue.
    pub start_time: Option<Time>,
    /// When it finished.
    pub completion_time: Option<Time>,
    /// Identifies its task on an agent, and its temporary pods and PVCs.
    pub id: u32,
    /// The node that does the work.
    pub node: Option<String>,
    /// The workload's pod through which a backup reads the volume.
    pub pod: Option<String>,
    /// The PVCs, as it found them.
    pub sources: Vec<Source>,
    /// The backup that a restore has read, if files changed while that was made.
    pub inconsistent_backup: Option<String>,
    /// When a move stopped the pods.
    pub stop_time: Option<Time>,
    /// The key's ID, the CA's certificate, the PV or the setting that it introduces. Upgrade: whose turn it is.
    pub next: Option<String>,
    /// The one that it replaces.
    pub previous: Option<String>,
}

/// A line of an operation's log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Line {
    pub text: String,
    /// It is a result, and not a remark: a command prints it to standard output.
    pub result: bool,
}

/// A PVC at the start of an operation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Source {
    pub claim: String,
    pub uid: String,
    /// Its PV; empty if it had none.
    pub volume: String,
    /// The node with its data; empty unless there is just one.
    pub node: String,
}

impl Operation {
    /// A new operation, whose name is generated from its type.
    #[must_use]
    pub fn new(namespace: &str, spec: Spec) -> Self {
        let mut operation = Self { spec, ..Self::default() };
        operation.metadata.namespace = Some(namespace.to_owned());
        operation.metadata.generate_name = Some(operation.type_name().to_lowercase() + "-");
        operation
    }

    #[must_use]
    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    #[must_use]
    pub fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    #[must_use]
    pub fn is(&self, type_: Type) -> bool {
        self.spec.type_ == Some(type_)
    }

    /// Whether a user has asked to cancel it.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.spec.cancel == Some(true) || self.metadata.deletion_timestamp.is_some()
    }

    fn type_name(&self) -> String {
        self.spec.type_.map(|type_| format!("{type_:?}")).unwrap_or_default()
    }

    /// Refuses the settings that the type would ignore.
    fn validate_settings(&self, type_: Type, errors: &mut Errors) {
        use Type::{BackUpVolume as Backup, MoveVolumes as Move, RestoreVolume as Restore};
        let (spec, timed) =
            (&self.spec, [Move, Type::EncryptNetwork, Type::DecryptNetwork, Type::Upgrade]);
        let settings: [(&str, bool, &[Type]); 13] = [
            ("project", spec.project.is_some(), &[Type::Deploy]),
            ("remove", spec.remove.is_some(), &[Type::PruneBackups]),
            ("claims", spec.claims.is_some() && !type_.has_claims(), &[]),
            ("node", spec.node.is_some(), &[Restore, Move]),
            ("verify", spec.verify.is_some(), &[Backup]),
            ("scheduled", spec.scheduled.is_some(), &[Backup]),
            ("backup", spec.backup.is_some(), &[Restore]),
            ("from", spec.from.is_some(), &[Restore]),
            ("lostNode", spec.lost_node.is_some(), &[Restore]),
            ("request", spec.request.is_some(), &[Backup, Restore]),
            ("force", spec.force.is_some(), &[Move, Type::FinishCARotation]),
            ("dryRun", spec.dry_run.is_some(), &[Move]),
            ("timeoutSeconds", spec.timeout_seconds.is_some(), &timed),
        ];
        for (field, is_set, types) in settings {
            if is_set && !types.contains(&type_) {
                let text = format!("does not apply to the type {type_:?}");
                errors.push(FieldError::forbidden(format!("spec.{field}"), text));
            }
        }
    }
}

impl Typed for Operation {
    fn kind() -> &'static Kind {
        &KIND
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        let Some(type_) = spec.type_ else {
            return errors
                .required("spec.type", "`kubectl explain operation.spec.type` lists them");
        };
        self.validate_settings(type_, errors);
        if !type_.is_namespaced() && self.namespace() != CLUSTER_NAMESPACE {
            let text = format!("must be {CLUSTER_NAMESPACE} for the type {type_:?}");
            errors.invalid("metadata.namespace", self.namespace(), text);
        }
        if type_.has_claims() && spec.claims().is_empty() {
            errors.required("spec.claims", "name a PVC");
        }
        if type_ == Type::Upgrade && spec.timeout_seconds.is_some_and(|it| it < MIN_UPGRADE_SECONDS)
        {
            let text = format!("must be at least {MIN_UPGRADE_SECONDS} for an upgrade");
            errors.push(FieldError::forbidden("spec.timeoutSeconds", text));
        }
        let is_move = type_ == Type::MoveVolumes;
        errors.at_most("spec.claims", spec.claims().len(), if is_move { MAX_CLAIMS } else { 1 });
        for (index, name) in spec.claims().iter().enumerate().take(MAX_CLAIMS) {
            errors.check(format!("spec.claims[{index}]"), Some(name), names::dns1123_subdomain);
            if spec.claims()[..index].contains(name) {
                errors.push(FieldError::duplicate(format!("spec.claims[{index}]"), name));
            }
        }
        errors.at_most("spec.remove", spec.remove.as_ref().map_or(0, Vec::len), MAX_REMOVED);
        if is_move && spec.node.is_none() {
            errors.required("spec.node", "name the target");
        }
        for (field, name) in
            [("node", &spec.node), ("from", &spec.from), ("lostNode", &spec.lost_node)]
        {
            errors.check(format!("spec.{field}"), name.as_deref(), names::dns1123_subdomain);
        }
        let is_id =
            |id: &str| (1..=64).contains(&id.len()) && id.chars().all(|c| c.is_ascii_hexdigit());
        if !spec.backup.as_deref().is_none_or(is_id) {
            errors.invalid(
                "spec.backup",
                &spec.backup,
                "must be an ID that `quorate volume list PVC` shows",
            );
        }
        errors.max_bytes(
            "spec.request",
            spec.request.as_ref().map_or(0, String::len),
            MAX_REQUEST_BYTES,
        );
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if (Spec { cancel: old.spec.cancel, ..self.spec.clone() }) != old.spec {
            errors.push(FieldError::forbidden(
                "spec",
                "only cancel can change; create another Operation",
            ));
        }
        let refusal = match (old.spec.cancel == Some(true), self.spec.cancel == Some(true)) {
            (true, false) => "cannot be withdrawn; create another Operation",
            (false, true) if old.status.phase.is_finished() => "the operation has finished",
            (false, true) if old.status.committed => "too late: the operation is committed",
            _ => return,
        };
        errors.push(FieldError::forbidden("spec.cancel", refusal));
    }

    fn cells(&self, now: Timestamp) -> Vec<String> {
        let status = &self.status;
        let or_none = |text: String| if text.is_empty() { "<none>".to_owned() } else { text };
        let texts = [&status.step_error, &status.error, &status.message];
        let message = texts.into_iter().find_map(Option::as_deref).unwrap_or_default();
        vec![
            self.name().to_owned(),
            self.type_name(),
            or_none(self.spec.claims().join(",")),
            format!("{:?}", status.phase),
            or_none(status.step.clone().unwrap_or_default()),
            time::age_of(self.metadata.creation_timestamp.as_ref(), now),
            message.split_whitespace().collect::<Vec<_>>().join(" "),
        ]
    }
}

#[cfg(test)]
#[path = "operation_test.rs"]
mod tests;
