//! An Operation's spec: one variant for each type, and the flat form in which it is stored and validated.

use std::borrow::Cow;
use std::slice;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use super::operation::CLUSTER_NAMESPACE;
use crate::error::{Errors, FieldError};
use crate::validation::names;

const MAX_CLAIMS: usize = 32;
const MAX_MACHINES: usize = 5000;
const MAX_REMOVED: usize = 200;
const MAX_REQUEST_BYTES: usize = 200;
const MIN_RESTART_SECONDS: u32 = 5;

/// What to do, and whether to stop. It converts from and to [`StoredSpec`] without loss.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredSpec", into = "StoredSpec")]
pub struct Spec {
    pub cancel: Option<bool>,
    pub work: Work,
}

/// An operation's type with its settings, which [`StoredSpec`] documents.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    BackUpVolume(BackUp),
    RestoreVolume(Restore),
    MoveVolumes(Move),
    UndoRestore {
        claim: String,
    },
    CheckBackups {
        claim: String,
    },
    PruneBackups {
        claim: String,
        remove: Option<Vec<String>>,
    },
    RotateCA,
    FinishCARotation {
        force: Option<bool>,
    },
    EnableEncryption,
    RotateEncryptionKey,
    EncryptNetwork {
        timeout_seconds: Option<u32>,
    },
    DecryptNetwork {
        timeout_seconds: Option<u32>,
    },
    Deploy {
        project: String,
    },
    Upgrade {
        timeout_seconds: Option<u32>,
    },
    Reboot(Reboot),
    /// Fields that fit no type. They are kept so that validation can name the wrong ones.
    Invalid(Box<StoredSpec>),
}

/// The settings of a backup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackUp {
    pub claim: String,
    pub verify: Option<bool>,
    pub scheduled: Option<bool>,
    pub request: Option<String>,
}

/// The settings of a restore.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Restore {
    pub claim: String,
    pub backup: Option<String>,
    pub from: Option<String>,
    pub node: Option<String>,
    pub lost_node: Option<String>,
    pub request: Option<String>,
}

/// The settings of a move.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Move {
    pub claims: Vec<String>,
    pub node: String,
    pub force: Option<bool>,
    pub dry_run: Option<bool>,
    pub timeout_seconds: Option<u32>,
}

/// The settings of a rolling reboot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reboot {
    pub machines: Option<Vec<String>>,
    pub all: Option<bool>,
    pub required: Option<bool>,
    pub dry_run: Option<bool>,
    pub timeout_seconds: Option<u32>,
}

impl Work {
    /// `None` if it is invalid.
    #[must_use]
    pub fn type_(&self) -> Option<Type> {
        Some(match self {
            Self::BackUpVolume(_) => Type::BackUpVolume,
            Self::RestoreVolume(_) => Type::RestoreVolume,
            Self::MoveVolumes(_) => Type::MoveVolumes,
            Self::UndoRestore { .. } => Type::UndoRestore,
            Self::CheckBackups { .. } => Type::CheckBackups,
            Self::PruneBackups { .. } => Type::PruneBackups,
            Self::RotateCA => Type::RotateCA,
            Self::FinishCARotation { .. } => Type::FinishCARotation,
            Self::EnableEncryption => Type::EnableEncryption,
            Self::RotateEncryptionKey => Type::RotateEncryptionKey,
            Self::EncryptNetwork { .. } => Type::EncryptNetwork,
            Self::DecryptNetwork { .. } => Type::DecryptNetwork,
            Self::Deploy { .. } => Type::Deploy,
            Self::Upgrade { .. } => Type::Upgrade,
            Self::Reboot(_) => Type::Reboot,
            Self::Invalid(_) => return None,
        })
    }

    /// The PVCs that it acts on.
    #[must_use]
    pub fn claims(&self) -> &[String] {
        match self {
            Self::BackUpVolume(BackUp { claim, .. })
            | Self::RestoreVolume(Restore { claim, .. })
            | Self::UndoRestore { claim }
            | Self::CheckBackups { claim }
            | Self::PruneBackups { claim, .. } => slice::from_ref(claim),
            Self::MoveVolumes(settings) => &settings.claims,
            _ => &[],
        }
    }

    /// The project that it deploys.
    #[must_use]
    pub fn project(&self) -> Option<&str> {
        if let Self::Deploy { project } = self { Some(project) } else { None }
    }

    #[must_use]
    pub fn timeout_seconds(&self) -> Option<u32> {
        match self {
            Self::MoveVolumes(Move { timeout_seconds, .. })
            | Self::Reboot(Reboot { timeout_seconds, .. })
            | Self::EncryptNetwork { timeout_seconds }
            | Self::DecryptNetwork { timeout_seconds }
            | Self::Upgrade { timeout_seconds } => *timeout_seconds,
            _ => None,
        }
    }

    /// Whether it is a reboot, and not the dry run of one.
    #[must_use]
    pub fn reboots(&self) -> bool {
        matches!(self, Self::Reboot(settings) if settings.dry_run != Some(true))
    }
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
    Reboot,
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
pub struct StoredSpec {
    /// Required. The types that name no PVC or project belong in the namespace kube-system.
    #[serde(rename = "type")]
    type_: Option<Type>,
    /// Undoes the operation, unless it is committed.
    cancel: Option<bool>,
    /// One PVC or, for MoveVolumes, all local PVCs of their pods.
    claims: Option<Vec<String>>,
    /// Deploy: the project of the Release that owns the operation.
    project: Option<String>,
    /// MoveVolumes: the target. RestoreVolume: where to create the volume; by default, on its present node.
    node: Option<String>,
    /// BackUpVolume: afterwards, read and verify all backups.
    verify: Option<bool>,
    /// BackUpVolume: it serves the PVC's schedule.
    scheduled: Option<bool>,
    /// RestoreVolume: the ID of the backup; by default, the newest.
    backup: Option<String>,
    /// RestoreVolume: use the backups of this PVC.
    from: Option<String>,
    /// RestoreVolume: confirms that this node is down, so that the PVC's pods on it may be force-deleted.
    lost_node: Option<String>,
    /// BackUpVolume, RestoreVolume: the ID of the request in the PVC's annotations that it serves.
    request: Option<String>,
    /// MoveVolumes: delete the pods instead of evicting them. FinishCARotation: leave nodes behind.
    force: Option<bool>,
    /// PruneBackups: the names of what to delete, from the VolumeBackup's `status.leftovers`. Without any,
    /// it only updates that list.
    remove: Option<Vec<String>>,
    /// Reboot: the names of nodes or masters.
    machines: Option<Vec<String>>,
    /// Reboot: every machine, instead of `machines`.
    all: Option<bool>,
    /// Reboot: leave out the machines without the file /var/run/reboot-required.
    required: Option<bool>,
    /// MoveVolumes, Reboot: only check that it is possible.
    dry_run: Option<bool>,
    /// MoveVolumes: how long the pods may be stopped; 900 by default. EncryptNetwork, DecryptNetwork:
    /// how long the nodes may take for each step; 60 by default. Upgrade: how long each master or agent may
    /// take to be healthy again; 300 by default. Reboot: the same for each machine; 1200 by default.
    timeout_seconds: Option<u32>,
}

impl StoredSpec {
    /// Removes the fields of this type, and leaves those that it would ignore.
    fn take(&mut self, type_: Type) -> Work {
        let claims = self.claims.take_if(|_| type_.has_claims()).unwrap_or_default();
        let claim = claims.first().cloned().unwrap_or_default();
        match type_ {
            Type::BackUpVolume => Work::BackUpVolume(BackUp {
                claim,
                verify: self.verify.take(),
                scheduled: self.scheduled.take(),
                request: self.request.take(),
            }),
            Type::RestoreVolume => Work::RestoreVolume(Restore {
                claim,
                backup: self.backup.take(),
                from: self.from.take(),
                node: self.node.take(),
                lost_node: self.lost_node.take(),
                request: self.request.take(),
            }),
            Type::MoveVolumes => Work::MoveVolumes(Move {
                claims,
                node: self.node.take().unwrap_or_default(),
                force: self.force.take(),
                dry_run: self.dry_run.take(),
                timeout_seconds: self.timeout_seconds.take(),
            }),
            Type::UndoRestore => Work::UndoRestore { claim },
            Type::CheckBackups => Work::CheckBackups { claim },
            Type::PruneBackups => Work::PruneBackups { claim, remove: self.remove.take() },
            Type::RotateCA => Work::RotateCA,
            Type::FinishCARotation => Work::FinishCARotation { force: self.force.take() },
            Type::EnableEncryption => Work::EnableEncryption,
            Type::RotateEncryptionKey => Work::RotateEncryptionKey,
            Type::EncryptNetwork => {
                Work::EncryptNetwork { timeout_seconds: self.timeout_seconds.take() }
            }
            Type::DecryptNetwork => {
                Work::DecryptNetwork { timeout_seconds: self.timeout_seconds.take() }
            }
            Type::Deploy => Work::Deploy { project: self.project.take().unwrap_or_default() },
            Type::Upgrade => Work::Upgrade { timeout_seconds: self.timeout_seconds.take() },
            Type::Reboot => Work::Reboot(Reboot {
                machines: self.machines.take(),
                all: self.all.take(),
                required: self.required.take(),
                dry_run: self.dry_run.take(),
                timeout_seconds: self.timeout_seconds.take(),
            }),
        }
    }

    fn of(work: Work) -> Self {
        let (type_, timeout_seconds) = (work.type_(), work.timeout_seconds());
        let claims = type_.is_some_and(Type::has_claims).then(|| work.claims().to_vec());
        let base = Self { type_, claims, timeout_seconds, ..Self::default() };
        match work {
            Work::BackUpVolume(BackUp { verify, scheduled, request, .. }) => {
                Self { verify, scheduled, request, ..base }
            }
            Work::RestoreVolume(Restore { backup, from, node, lost_node, request, .. }) => {
                Self { backup, from, node, lost_node, request, ..base }
            }
            Work::MoveVolumes(Move { node, force, dry_run, .. }) => {
                Self { node: Some(node), force, dry_run, ..base }
            }
            Work::PruneBackups { remove, .. } => Self { remove, ..base },
            Work::FinishCARotation { force } => Self { force, ..base },
            Work::Deploy { project } => Self { project: Some(project), ..base },
            Work::Reboot(Reboot { machines, all, required, dry_run, .. }) => {
                Self { machines, all, required, dry_run, ..base }
            }
            Work::Invalid(stored) => *stored,
            _ => base,
        }
    }

    /// Refuses the settings that the type would ignore.
    fn validate_settings(&self, type_: Type, errors: &mut Errors) {
        let mut rest = self.clone();
        rest.take(type_);
        let settings = [
            ("project", rest.project.is_some()),
            ("remove", rest.remove.is_some()),
            ("claims", rest.claims.is_some()),
            ("node", rest.node.is_some()),
            ("verify", rest.verify.is_some()),
            ("scheduled", rest.scheduled.is_some()),
            ("backup", rest.backup.is_some()),
            ("from", rest.from.is_some()),
            ("lostNode", rest.lost_node.is_some()),
            ("request", rest.request.is_some()),
            ("force", rest.force.is_some()),
            ("machines", rest.machines.is_some()),
            ("all", rest.all.is_some()),
            ("required", rest.required.is_some()),
            ("dryRun", rest.dry_run.is_some()),
            ("timeoutSeconds", rest.timeout_seconds.is_some()),
        ];
        for (field, _) in settings.into_iter().filter(|(_, is_set)| *is_set) {
            let text = format!("does not apply to the type {type_:?}");
            errors.push(FieldError::forbidden(format!("spec.{field}"), text));
        }
    }

    fn validate_machines(&self, errors: &mut Errors) {
        let machines = self.machines.as_deref().unwrap_or_default();
        if machines.is_empty() && self.all != Some(true) {
            errors.required("spec.machines", "name the machines, or set spec.all");
        } else if !machines.is_empty() && self.all == Some(true) {
            errors.push(FieldError::forbidden("spec.all", "cannot be combined with spec.machines"));
        }
        errors.at_most("spec.machines", machines.len(), MAX_MACHINES);
        for (index, name) in machines.iter().enumerate().take(MAX_MACHINES) {
            errors.check(format!("spec.machines[{index}]"), Some(name), names::dns1123_subdomain);
        }
    }

    pub(super) fn validate(&self, namespace: &str, errors: &mut Errors) {
        let claims = self.claims.as_deref().unwrap_or_default();
        let Some(type_) = self.type_ else {
            return errors
                .required("spec.type", "`kubectl explain operation.spec.type` lists them");
        };
        self.validate_settings(type_, errors);
        if !type_.is_namespaced() && namespace != CLUSTER_NAMESPACE {
            let text = format!("must be {CLUSTER_NAMESPACE} for the type {type_:?}");
            errors.invalid("metadata.namespace", namespace, text);
        }
        if type_.has_claims() && claims.is_empty() {
            errors.required("spec.claims", "name a PVC");
        }
        if type_ == Type::Reboot {
            self.validate_machines(errors);
        }
        if matches!(type_, Type::Upgrade | Type::Reboot)
            && self.timeout_seconds.is_some_and(|it| it < MIN_RESTART_SECONDS)
        {
            let text = format!("must be at least {MIN_RESTART_SECONDS} for an upgrade or a reboot");
            errors.push(FieldError::forbidden("spec.timeoutSeconds", text));
        }
        let is_move = type_ == Type::MoveVolumes;
        errors.at_most("spec.claims", claims.len(), if is_move { MAX_CLAIMS } else { 1 });
        for (index, name) in claims.iter().enumerate().take(MAX_CLAIMS) {
            errors.check(format!("spec.claims[{index}]"), Some(name), names::dns1123_subdomain);
            if claims[..index].contains(name) {
                errors.push(FieldError::duplicate(format!("spec.claims[{index}]"), name));
            }
        }
        errors.at_most("spec.remove", self.remove.as_ref().map_or(0, Vec::len), MAX_REMOVED);
        if type_ == Type::Deploy && self.project.is_none() {
            errors.required("spec.project", "name the project");
        }
        if is_move && self.node.is_none() {
            errors.required("spec.node", "name the target");
        }
        for (field, name) in
            [("node", &self.node), ("from", &self.from), ("lostNode", &self.lost_node)]
        {
            errors.check(format!("spec.{field}"), name.as_deref(), names::dns1123_subdomain);
        }
        let is_id =
            |id: &str| (1..=64).contains(&id.len()) && id.chars().all(|c| c.is_ascii_hexdigit());
        if !self.backup.as_deref().is_none_or(is_id) {
            errors.invalid(
                "spec.backup",
                &self.backup,
                "must be an ID that `quorate volume list PVC` shows",
            );
        }
        errors.max_bytes(
            "spec.request",
            self.request.as_ref().map_or(0, String::len),
            MAX_REQUEST_BYTES,
        );
    }
}

impl From<StoredSpec> for Spec {
    fn from(mut stored: StoredSpec) -> Self {
        let cancel = stored.cancel.take();
        let work = stored.type_.map(|type_| stored.clone().take(type_));
        let exact = work.filter(|work| StoredSpec::of(work.clone()) == stored);
        Self { cancel, work: exact.unwrap_or_else(|| Work::Invalid(Box::new(stored))) }
    }
}

impl From<Spec> for StoredSpec {
    fn from(Spec { cancel, work }: Spec) -> Self {
        Self { cancel, ..Self::of(work) }
    }
}

impl Default for Spec {
    fn default() -> Self {
        StoredSpec::default().into()
    }
}

impl JsonSchema for Spec {
    fn schema_name() -> Cow<'static, str> {
        "Spec".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        StoredSpec::json_schema(generator)
    }
}
