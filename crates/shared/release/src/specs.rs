//! Describes a project as a release: from what runs, or from an earlier release.

use std::collections::BTreeSet;

use quorate_objects::compose::DEPENDS_ON_ANNOTATION;
use quorate_objects::own::release::{
    Action, Contents, Dependency, Reference, SUPPORTING_KINDS, Service, Spec, WaitFor,
};
use quorate_objects::{last_applied, rollback};
use serde_json::{Value, json};

use crate::diff::replaces_pods;
use crate::object::{
    FILE_KINDS, VOLUME, annotation, int, is_generated, is_job, is_terminating, is_workload, kind,
    name, owner, service_name,
};
use crate::stopped;

fn reference_to(object: &Value) -> Reference {
    Reference { kind: kind(object).to_owned(), name: name(object).to_owned() }
}

/// Gives the release's PVCs the UIDs of the first `stored` ones of their names. It then fails if one
/// of those is gone at its turn.
pub fn expect_claims(spec: &mut Spec, stored: &[&Value]) {
    let supporting = spec.services.iter_mut().flat_map(|one| &mut one.supporting);
    for claim in spec.shared.iter_mut().chain(supporting).filter(|one| kind(one) == VOLUME) {
        let found = stored.iter().find(|one| name(one) == name(claim) && !is_terminating(one));
        if let Some(found) = found {
            claim["metadata"]["uid"] = found["metadata"]["uid"].clone();
        }
    }
}

/// Adds every string in a value.
fn strings<'a>(value: &'a Value, found: &mut BTreeSet<&'a str>) {
    match value {
        Value::String(text) => found.extend([text.as_str()]),
        Value::Array(items) => items.iter().for_each(|item| strings(item, found)),
        Value::Object(fields) => fields.values().for_each(|field| strings(field, found)),
        _ => {}
    }
}

/// The manifest that yields a stored object.
fn manifest_of(stored: &Value) -> Value {
    let metadata = &stored["metadata"];
    let last = annotation(stored, last_applied::ANNOTATION);
    let last = last.and_then(|text| serde_json::from_str::<Value>(text).ok());
    let last = last.filter(|one| one["spec"].is_object() && one["metadata"].is_object());
    let last = last.as_ref().unwrap_or(stored);
    // Its identity is never taken from the annotation, which may be a copy of another object's.
    let mut manifest = json!({
        "apiVersion": stored["apiVersion"],
        "kind": stored["kind"],
        "metadata": {"name": metadata["name"], "namespace": metadata["namespace"]},
        "spec": last["spec"],
    });
    let labelled = if owner(last) == owner(stored) { last } else { stored };
    manifest["metadata"]["labels"] = labelled["metadata"]["labels"].clone();
    let annotations = &last["metadata"]["annotations"];
    if annotations.as_object().is_some_and(|all| !all.is_empty()) {
        manifest["metadata"]["annotations"] = annotations.clone();
    }
    if is_workload(stored) && !is_job(stored) {
        // `rollout undo`, `set image` and `scale` bypass the annotation.
        if replaces_pods(stored, &manifest) {
            manifest["spec"]["template"] = stopped::unmarked(&stored["spec"]["template"]);
        }
        if int(stored, "/spec/replicas") > 0 {
            manifest["spec"]["replicas"] = stored["spec"]["replicas"].clone();
        }
    }
    // As in a stored release, with which it is compared.
    remove_nulls(&mut manifest);
    manifest
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

fn describe(stored: &Value, files: &[&Value]) -> Service {
    let mut named = BTreeSet::new();
    strings(&stored["spec"], &mut named);
    let used = files.iter().copied().filter(|one| named.contains(name(one)));
    let needs = annotation(stored, DEPENDS_ON_ANNOTATION).unwrap_or_default().split_terminator(',');
    let dependency = |service: &str| Dependency {
        service: service.to_owned(),
        wait_for: WaitFor::Started,
        required: true,
    };
    Service {
        name: service_name(stored).to_owned(),
        workload: manifest_of(stored),
        files: used.map(reference_to).collect(),
        dependencies: needs.map(dependency).collect(),
        // A Job that still runs may be a server with `restart: "no"`.
        must_complete: is_job(stored)
            && (stopped::is_finished(stored) || stopped::is_stopped(stored)),
        undo_on_data: annotation(stored, rollback::ANNOTATION) == Some("true"),
        ..Service::default()
    }
}

/// What runs, whoever deployed it. It has no PVCs, because going back touches none.
#[must_use]
pub fn capture(live: &[Value]) -> Contents {
    let own = || live.iter().filter(|one| !is_generated(one) && !is_terminating(one));
    let files: Vec<&Value> = own().filter(|one| FILE_KINDS.contains(&kind(one))).collect();
    let workloads = own().filter(|one| is_workload(one) && owner(one) == name(one));
    let mut services: Vec<Service> = workloads.map(|one| describe(one, &files)).collect();
    services.sort_by(|a, b| a.label().cmp(b.label()));
    let mut shared = Vec::new();
    for object in own().filter(|one| SUPPORTING_KINDS.contains(&kind(one)) && kind(one) != VOLUME) {
        match services.binary_search_by(|one| one.label().cmp(owner(object))) {
            Ok(index) => services[index].supporting.push(manifest_of(object)),
            Err(_) => shared.push(manifest_of(object)),
        }
    }
    Contents { services, shared }
}

/// A release that returns to `target`, and the one-off services whose work since then it does not
/// undo. It creates no PVC, and runs no one-off service again.
#[must_use]
pub fn rollback_spec(project: &str, target: &Contents, running: &Contents) -> (Spec, Vec<String>) {
    let without_claims = |objects: &[Value]| -> Vec<Value> {
        objects.iter().filter(|one| kind(one) != VOLUME).cloned().collect()
    };
    let mut spec = Spec {
        project: project.to_owned(),
        shared: without_claims(&target.shared),
        remove_orphans: true,
        ..Spec::default()
    };
    for service in &target.services {
        let now = running.services.iter().find(|one| one.label() == service.label());
        if !is_job(&service.workload) {
            let supporting = without_claims(&service.supporting);
            spec.services.push(Service {
                supporting,
                action: Action::Update,
                shares_data: false,
                ..service.clone()
            });
        } else if now.is_none_or(|one| is_job(&one.workload)) {
            spec.keep.push(service.label().to_owned());
        }
    }
    let stays = |job: &&Service| {
        is_job(&job.workload)
            && target.services.iter().all(|one| one.workload["spec"] != job.workload["spec"])
    };
    let not_undone = running.services.iter().filter(stays).map(|one| one.name.clone()).collect();
    (spec, not_undone)
}
