//! Operation kind: its status, update rules and table columns.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::define::define;
pub use super::operation_spec::{BackUp, Move, Reboot, Restore, Spec, StoredSpec, Type, Work};
use crate::error::{Errors, FieldError};
use crate::kind::{Typed, kind};

/// The namespace of the operations that concern the whole cluster.
pub const CLUSTER_NAMESPACE: &str = "kube-system";

kind!(Operation {
    singular: "operation",
    has_status: true,
    // One that came back would run again.
    on_restore: Keep,
    selectable: &["spec.type", "status.phase"],
    columns: ["NAME", "TYPE", "PVCS", "PHASE", "STEP", "AGE", "MESSAGE"],
});

define! {
    /// A change in several steps, which the leader either finishes or undoes. Deleting it cancels it.
    Operation("operations", NamespaceResourceScope) { spec: Spec, status: Status }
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
    /// Deploy: the services that keep their new version, because they may have migrated their data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<String>,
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
    /// The key's ID, the CA's certificate, the PV or the setting that it introduces. Upgrade, Reboot: whose turn it is.
    pub next: Option<String>,
    /// The one that it replaces. Deploy: the last successful release, if services are held. Reboot: the boot ID with which the machine's turn began.
    pub previous: Option<String>,
    /// Reboot: the machines that are not done yet, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
    /// Reboot: the workloads that the machine ran before it went down.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub workloads: Vec<Workload>,
}

/// A workload before a reboot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Workload {
    /// NAMESPACE/KIND/NAME.
    pub name: String,
    /// Its ready pods on all nodes.
    pub ready: u32,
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
    pub fn new(namespace: &str, work: Work) -> Self {
        let mut operation = Self { spec: Spec { cancel: None, work }, ..Self::default() };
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
        self.spec.work.type_() == Some(type_)
    }

    /// Whether a user has asked to cancel it.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.spec.cancel == Some(true) || self.metadata.deletion_timestamp.is_some()
    }

    fn type_name(&self) -> String {
        self.spec.work.type_().map(|type_| format!("{type_:?}")).unwrap_or_default()
    }
}

impl Typed for Operation {
    fn validate(&self, errors: &mut Errors) {
        StoredSpec::from(self.spec.clone()).validate(self.namespace(), errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if self.spec.work != old.spec.work {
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

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let status = &self.status;
        let or_none = |text: String| if text.is_empty() { "<none>".to_owned() } else { text };
        let texts = [&status.step_error, &status.error, &status.message];
        let message = texts.into_iter().find_map(Option::as_deref).unwrap_or_default();
        let note = match self.spec.work {
            Work::Reboot(Reboot { dry_run: Some(true), .. })
            | Work::MoveVolumes(Move { dry_run: Some(true), .. }) => Some("(dry run)"),
            _ => None,
        };
        vec![
            self.type_name(),
            or_none(self.spec.work.claims().join(",")),
            format!("{:?}", status.phase),
            or_none(status.step.clone().unwrap_or_default()),
            note.into_iter().chain(message.split_whitespace()).collect::<Vec<_>>().join(" "),
        ]
    }
}

#[cfg(test)]
#[path = "operation_test.rs"]
mod tests;
