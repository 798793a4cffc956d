//! State that the services of one translation share, and the metadata of objects.

use std::collections::{BTreeMap, BTreeSet};

use quorate_objects::compose::PROJECT_LABEL;
use serde_json::{Value, json};

use super::data::Sharing;
use super::{External, ImageConfig, TranslateOptions, names};
use crate::model::{Origin, Project};
use crate::{Diagnostics, Files, Location};

/// Labels that controllers set on pods.
const CONTROLLER_LABELS: [&str; 4] =
    ["pod-template-hash", "controller-revision-hash", "controller-uid", "job-name"];

pub(super) struct Context<'a> {
    pub project: &'a Project,
    pub options: &'a TranslateOptions,
    pub files: &'a dyn Files,
    pub namespace: String,
    pub diagnostics: Diagnostics,
    pub external: Vec<External>,
    pub sharing: Sharing,
    /// A hash of the pod template of each service translated so far.
    pub template_hashes: BTreeMap<String, String>,
    /// Those of them that have a healthcheck.
    pub checked: BTreeSet<String>,
    /// Who has each load balancer port, by number and protocol.
    pub published: BTreeMap<(u16, &'static str), Location>,
    /// Who has each host name of an Ingress.
    pub hosts: BTreeMap<String, Location>,
    /// Where each object comes from, by kind and name.
    objects: BTreeMap<(&'static str, String), Location>,
}

impl<'a> Context<'a> {
    pub fn new(project: &'a Project, options: &'a TranslateOptions, files: &'a dyn Files) -> Self {
        let default_namespace = || names::namespace_name(&project.name);
        Self {
            project,
            options,
            files,
            namespace: options.namespace.clone().unwrap_or_else(default_namespace),
            diagnostics: project.warnings.clone(),
            external: Vec::new(),
            sharing: Sharing::new(project, files),
            template_hashes: BTreeMap::new(),
            checked: BTreeSet::new(),
            published: BTreeMap::new(),
            hosts: BTreeMap::new(),
            objects: BTreeMap::new(),
        }
    }

    /// A new object of the project, without a spec. It is an error if another one has its name:
    /// a generated suffix would rename an existing object, and so lose a volume's data.
    pub fn object(&mut self, kind: &'static str, name: &str, at: &Location) -> Value {
        if let Some(other) = self.objects.insert((kind, name.to_owned()), at.clone()) {
            let message = format!("this and {} both need the {kind} \"{name}\"", other.field);
            self.diagnostics.error(at, message, "rename one of them");
        }
        self.unchecked_object(kind, name)
    }

    /// A new object whose name is unique by construction.
    pub fn unchecked_object(&self, kind: &str, name: &str) -> Value {
        let api_version = match kind {
            "Deployment" | "DaemonSet" => "apps/v1",
            "Job" => "batch/v1",
            "Ingress" | "NetworkPolicy" => "networking.k8s.io/v1",
            _ => "v1",
        };
        json!({"apiVersion": api_version, "kind": kind, "metadata": {
            "name": name,
            "namespace": self.namespace,
            "labels": {PROJECT_LABEL: names::project_label(&self.project.name)},
        }})
    }

    pub fn image_config(&self, service: &str) -> Option<&'a ImageConfig> {
        self.options.image_configs.as_ref()?.get(service)
    }

    /// Records an object that must exist already.
    pub fn require(&mut self, kind: &'static str, name: &str, key: Option<&str>) {
        let external = External { kind, name: name.to_owned(), key: key.map(str::to_owned) };
        if !self.external.contains(&external) {
            self.external.push(external);
        }
    }

    /// Adds the Docker labels at `key` to `metadata`. One whose value is not a valid label value
    /// becomes an annotation.
    pub fn add_labels(
        &mut self,
        metadata: &mut Value,
        labels: &BTreeMap<String, String>,
        origin: &Origin,
        key: &str,
    ) {
        for (name, value) in labels {
            if self.check_key(name, origin.at(&format!("{key}.{name}"))) {
                let section = if names::is_label_value(value) { "labels" } else { "annotations" };
                metadata[section][name] = json!(value);
            }
        }
    }

    /// Whether a label or an annotation can have this key; warns if not.
    pub fn check_key(&mut self, key: &str, at: &Location) -> bool {
        let prefix = key.split_once('/').map_or("", |(prefix, _)| prefix);
        let reserved = prefix.ends_with("compose.quorate.dev") || CONTROLLER_LABELS.contains(&key);
        let (problem, remedy) = if reserved {
            ("is reserved", "rename it")
        } else if !names::is_label_key(key) {
            ("is not a valid Kubernetes key", "use at most 63 letters, digits, '-', '_' and '.'")
        } else {
            return true;
        };
        self.diagnostics.warning(at, format!("\"{key}\" {problem} and is left out"), remedy);
        false
    }
}

/// Appends to a JSON array, which `null` stands for while it is empty.
pub(super) fn push(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        _ => *list = Value::Array(vec![item]),
    }
}

/// Whole seconds, rounded up, in the range of the API's integers.
pub(super) fn seconds(duration: std::time::Duration) -> i32 {
    let whole = duration.as_secs().saturating_add(u64::from(duration.subsec_nanos() > 0));
    i32::try_from(whole).unwrap_or(i32::MAX)
}

/// A count in the range of the API's integers.
pub(super) fn count(number: u32) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

/// A quantity of bytes, with the largest binary suffix that is exact.
pub(super) fn bytes(amount: u64) -> String {
    let units = [("Gi", 1_u64 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];
    match units.into_iter().find(|(_, size)| amount > 0 && amount.is_multiple_of(*size)) {
        Some((suffix, size)) => format!("{}{suffix}", amount / size),
        None => amount.to_string(),
    }
}
