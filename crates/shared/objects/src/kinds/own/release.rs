//! Release kind: its types, validation and table columns.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::define::define;
use super::operation::Phase;
use crate::compose::PROJECT_LABEL;
use crate::error::Errors;
use crate::kind::{Typed, kind};

/// The kinds that run a service.
pub const WORKLOAD_KINDS: [&str; 3] = ["Deployment", "DaemonSet", "Job"];
/// The other kinds that a release can contain.
pub const SUPPORTING_KINDS: [&str; 4] =
    ["Service", "Ingress", "NetworkPolicy", "PersistentVolumeClaim"];
const MAX_SERVICES: usize = 500;
const MAX_TIMEOUT_SECONDS: u32 = 24 * 3600;

kind!(Release {
    singular: "release",
    has_status: true,
    // An unfinished one that came back would run again.
    on_restore: Keep,
    selectable: &["spec.project", "status.phase"],
    columns: ["NAME", "PROJECT", "NUMBER", "PHASE", "USER", "AGE"],
});

define! {
    /// One deploy of a Compose project.
    Release("releases", NamespaceResourceScope) { spec: Spec, status: Status }
}

/// What to deploy. It cannot change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    /// Required. The value of the project label, which every object must have.
    pub project: String,
    /// The services to deploy.
    pub services: Vec<Service>,
    /// The PVCs and NetworkPolicies that they share.
    #[schemars(with = "Vec<RawExtension>")]
    pub shared: Vec<Value>,
    /// The labels of the project's other services, which stay as they are.
    pub keep: Vec<String>,
    /// Delete the services that are in neither list.
    pub remove_orphans: bool,
    /// What every service has to reach; Healthy by default.
    pub goal: Goal,
    /// How long that may take; 300 by default.
    pub timeout_seconds: Option<u32>,
    /// The commit of the project's files, as the client reports it.
    pub commit: Option<String>,
    /// The number of the release that this one returns to.
    pub rollback_to: Option<u32>,
}

/// What every service has to reach.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Goal {
    Applied,
    Started,
    #[default]
    Healthy,
}

/// A whole project.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Contents {
    pub services: Vec<Service>,
    /// The objects that belong to none of them.
    #[schemars(with = "Vec<RawExtension>")]
    pub shared: Vec<Value>,
}

/// One service of a project.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Service {
    /// As the Compose file spells it.
    pub name: String,
    /// Its Deployment, DaemonSet or Job.
    #[schemars(with = "RawExtension")]
    pub workload: Value,
    /// Its Services, Ingress, NetworkPolicies and PVCs.
    #[schemars(with = "Vec<RawExtension>")]
    pub supporting: Vec<Value>,
    /// Its Secrets and ConfigMaps, which must exist.
    pub files: Vec<Reference>,
    /// The services that it waits for.
    pub dependencies: Vec<Dependency>,
    /// What is done when its turn has come; Update by default.
    pub action: Action,
    /// It is a Job that is known to end.
    pub must_complete: bool,
    /// How long its healthcheck may fail.
    pub unhealthy_after_seconds: Option<u32>,
    /// Its image is built from the project's source.
    pub built: bool,
    /// A failed deploy takes it back even if it has started on persistent data.
    pub undo_on_data: bool,
    /// It may start on a directory that another project writes to.
    pub shares_data: bool,
}

impl Service {
    /// The name of its workload, and the value of its service label.
    #[must_use]
    pub fn label(&self) -> &str {
        self.workload["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// Its image, with the digest if it is pinned.
    #[must_use]
    pub fn image(&self) -> &str {
        let image = self.workload.pointer("/spec/template/spec/containers/0/image");
        image.and_then(Value::as_str).unwrap_or_default()
    }
}

/// A Secret or ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Reference {
    pub kind: String,
    pub name: String,
}

/// A service that another one waits for, if it is part of the release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Dependency {
    pub service: String,
    pub wait_for: WaitFor,
    /// If false, its failure is only a warning.
    pub required: bool,
}

/// The state of a dependency that lets a service start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WaitFor {
    #[default]
    Started,
    Healthy,
    Completed,
}

/// What is done to a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Action {
    /// Apply its objects.
    #[default]
    Update,
    /// The same, and replace its pods even if nothing has changed.
    Recreate,
    /// Start its stored workload if that is stopped.
    Start,
    /// The same, or else replace its pods.
    Restart,
    /// Nothing; only its dependencies are waited for.
    None,
}

/// Who deployed it, and with what outcome.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// Counts the project's releases from 1; 0 until it has one.
    pub number: u32,
    /// Who created it.
    pub user: String,
    /// The rest of that user's identity, with which its objects are written.
    pub identity: Identity,
    /// Nobody deployed it: it records what the leader found running.
    pub adopted: bool,
    /// The Operation that applies it. Cancel that to cancel the deploy.
    pub operation: Option<String>,
    /// It is Pending while it waits for its turn.
    pub phase: Phase,
    /// Why it failed, and what runs instead.
    pub error: Option<String>,
    /// What ran when its turn came.
    pub before: Option<Contents>,
    /// The state from which a new leader continues. Its format is internal.
    #[schemars(with = "RawExtension")]
    pub progress: Value,
}

/// What authentication has established besides a user's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Identity {
    pub uid: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
}

impl Release {
    #[must_use]
    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    #[must_use]
    pub fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// The services that it deploys, and then those that ran before it.
    pub fn all_services(&self) -> impl Iterator<Item = &Service> {
        self.spec.services.iter().chain(self.status.before.iter().flat_map(|it| &it.services))
    }

    /// The Secrets and ConfigMaps that must stay as long as it does.
    pub fn files(&self) -> impl Iterator<Item = &Reference> {
        self.all_services().flat_map(|service| &service.files)
    }

    fn validate_object(&self, path: &str, object: &Value, kinds: &[&str], errors: &mut Errors) {
        let (kind, metadata) = (object["kind"].as_str().unwrap_or_default(), &object["metadata"]);
        let problem = if !kinds.contains(&kind) {
            format!("its kind must be one of {}", kinds.join(", "))
        } else if metadata["name"].as_str().is_none_or(str::is_empty) {
            "it must have a name".to_owned()
        } else if metadata["namespace"].as_str() != self.metadata.namespace.as_deref() {
            "it must name the release's namespace".to_owned()
        } else if metadata["labels"][PROJECT_LABEL] != self.spec.project {
            format!("its label {PROJECT_LABEL} must equal spec.project")
        } else {
            return;
        };
        errors.forbidden(path, problem);
    }
}

impl Typed for Release {
    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        if spec.project.is_empty() {
            errors.required("spec.project", "name the project");
        }
        errors.check("spec.project", Some(&spec.project), crate::names::label_value);
        errors.at_most("spec.services", spec.services.len(), MAX_SERVICES);
        errors.max_bytes("spec.commit", spec.commit.as_ref().map_or(0, String::len), 200);
        if spec.timeout_seconds.is_some_and(|limit| !(1..=MAX_TIMEOUT_SECONDS).contains(&limit)) {
            errors.invalid("spec.timeoutSeconds", spec.timeout_seconds, "must be from 1 to 86400");
        }
        let (mut names, mut labels) = (BTreeSet::new(), BTreeSet::new());
        for (index, service) in spec.services.iter().enumerate().take(MAX_SERVICES) {
            let path = |field: &str| format!("spec.services[{index}].{field}");
            if !names.insert(&service.name) || !labels.insert(service.label()) {
                errors.duplicate(path("name"), &service.name);
            }
            self.validate_object(&path("workload"), &service.workload, &WORKLOAD_KINDS, errors);
            for object in &service.supporting {
                self.validate_object(&path("supporting"), object, &SUPPORTING_KINDS, errors);
            }
        }
        for object in &spec.shared {
            self.validate_object("spec.shared", object, &SUPPORTING_KINDS, errors);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if self.spec != old.spec {
            errors.forbidden("spec", "cannot change; create another Release");
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![
            self.spec.project.clone(),
            self.status.number.to_string(),
            format!("{:?}", self.status.phase),
            self.status.user.clone(),
        ]
    }
}
