//! Describes translated services as a Release.

use quorate_objects::compose::{PAUSE_ANNOTATION, PROJECT_LABEL};
use quorate_objects::own::release::{Reference, Service, Spec};
use quorate_objects::rollback;
use serde_json::Value;

use super::{Application, Workload, service_label};
use crate::Project;

fn is_file(object: &Value) -> bool {
    object["kind"] == "ConfigMap" || object["kind"] == "Secret"
}

/// The Secrets and ConfigMaps that must be written before a release of these services.
#[must_use]
pub fn files<'a>(selected: &[&'a Workload]) -> Vec<&'a Value> {
    selected.iter().copied().flat_map(|one| &one.supporting).filter(|one| is_file(one)).collect()
}

/// A translated service, which names its Secrets and ConfigMaps instead of containing them.
fn service_of(project: &Project, workload: &Workload) -> Service {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let reference = |file: &Value| Reference {
        kind: text(&file["kind"]),
        name: text(&file["metadata"]["name"]),
    };
    let limit = workload.unhealthy_after;
    let mut object = workload.object.clone();
    // Either value is written, because a release of an older CLI has none, and pauses.
    if object.pointer("/spec/template/spec/volumes").is_some() {
        let pauses = project.services.get(&workload.service).is_none_or(|one| one.deploy.pauses);
        object["metadata"]["annotations"][PAUSE_ANNOTATION] = pauses.to_string().into();
    }
    Service {
        name: workload.service.clone(),
        workload: object,
        supporting: workload.supporting.iter().filter(|one| !is_file(one)).cloned().collect(),
        files: files(&[workload]).into_iter().map(reference).collect(),
        dependencies: workload.dependencies.clone(),
        must_complete: workload.must_complete,
        unhealthy_after_seconds: limit.map(|one| u32::try_from(one.as_secs()).unwrap_or(u32::MAX)),
        built: workload.build.is_some(),
        undo_on_data: workload.object["metadata"]["annotations"][rollback::ANNOTATION] == "true",
        ..Service::default()
    }
}

/// A release of the selected services, which leaves the file's other services alone.
#[must_use]
pub fn spec_of(project: &Project, application: &Application, selected: &[&Workload]) -> Spec {
    let defined = project.services.keys().chain(project.disabled_services.keys());
    let others = defined.filter(|name| selected.iter().all(|one| one.service != **name));
    // A volume with its own `name` may be another project's. It is used, but not written.
    let is_own = |one: &&Value| one["metadata"]["labels"][PROJECT_LABEL] == application.project;
    Spec {
        project: application.project.clone(),
        services: selected.iter().map(|one| service_of(project, one)).collect(),
        shared: application.shared.iter().filter(is_own).cloned().collect(),
        keep: others.map(|name| service_label(name)).collect(),
        ..Spec::default()
    }
}
