//! What a release would change, and whose pods it would replace.

use std::collections::BTreeSet;
use std::fmt;

use quorate_objects::compose::{PAUSE_ANNOTATION, SPEC_HASH_ANNOTATION};
use quorate_objects::last_applied;
use quorate_objects::own::release::{Action, Service, Spec};
use serde_json::Value;

use crate::cluster::Live;
use crate::object::{
    annotation, condition, form, is_job, is_workload, key, kind_of, list, reference, service_name,
    text,
};
use crate::plan::{is_applied, stale, supporting};
use crate::specs::capture;
use crate::stopped;

/// What happens to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Created,
    Configured,
    Unchanged,
    /// Deleted, and created again.
    Replaced,
    Pruned,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Created => "created",
            Self::Configured => "configured",
            Self::Unchanged => "unchanged",
            Self::Replaced => "replaced",
            Self::Pruned => "pruned",
        })
    }
}

/// What a release would do to one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// `deployment.apps/web`
    pub reference: String,
    /// For a workload, its service's name.
    pub service: Option<String>,
    pub change: Change,
    /// Pods that exist would be replaced.
    pub restarts: bool,
    /// The paths of the fields that differ. Their values may be secret.
    pub fields: Vec<String>,
}

impl Difference {
    fn new(manifest: &Value, change: Change) -> Self {
        let service = is_workload(manifest).then(|| service_name(manifest).to_owned());
        let reference = reference(manifest);
        Self { reference, service, change, restarts: false, fields: Vec::new() }
    }

    fn between(stored: Option<&Value>, manifest: &Value) -> Self {
        let Some(stored) = stored else { return Self::new(manifest, Change::Created) };
        let Some((old, new)) = preview(stored, manifest) else {
            return Self::new(manifest, Change::Unchanged);
        };
        let change =
            if form(stored) == form(manifest) { Change::Configured } else { Change::Replaced };
        let mut difference = Self::new(manifest, change);
        compare("", &old, &new, &mut difference.fields);
        simplify(&old, &new, &mut difference.fields);
        difference
    }
}

/// Restores the nulls that a stored release has lost. With them, a variable from a Secret replaces a
/// literal that `rollout undo` has brought back. Drops the UID, which is only a precondition, and
/// [`PAUSE_ANNOTATION`], which concerns only its release and must not make a service count as changed.
pub fn applicable(manifest: &Value) -> Value {
    let mut manifest = manifest.clone();
    if let Some(metadata) = manifest.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("uid");
        if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut)
            && annotations.remove(PAUSE_ANNOTATION).is_some()
            && annotations.is_empty()
        {
            metadata.remove("annotations");
        }
    }
    let variables = manifest.pointer_mut("/spec/template/spec/containers/0/env");
    for variable in variables.and_then(Value::as_array_mut).into_iter().flatten() {
        if variable["valueFrom"]["secretKeyRef"].is_object() {
            variable["value"] = Value::Null;
        }
    }
    manifest
}

/// An object before and after an apply, both with defaults; none if that changes nothing.
pub fn preview(stored: &Value, manifest: &Value) -> Option<(Value, Value)> {
    let Some(kind) = kind_of(stored) else { return Some((stored.clone(), manifest.clone())) };
    let mut new = last_applied::preview(kind, stored, &applicable(manifest))?;
    let mut old = stored.clone();
    let is_valid = kind.default(&mut old).is_ok() && kind.default(&mut new).is_ok();
    (!is_valid || old != new).then_some((old, new))
}

/// Whether the stored workload has to be deleted for the manifest. A Job's template is immutable.
pub fn is_superseded(stored: &Value, manifest: &Value) -> bool {
    key(stored) != key(manifest)
        || is_job(stored)
            && annotation(stored, SPEC_HASH_ANNOTATION)
                != annotation(manifest, SPEC_HASH_ANNOTATION)
}

/// Whether the manifest describes other pods than the stored workload does.
pub fn replaces_pods(stored: &Value, manifest: &Value) -> bool {
    let differs = |(old, new): (Value, Value)| old["spec"]["template"] != new["spec"]["template"];
    is_superseded(stored, manifest) || preview(stored, manifest).is_some_and(differs)
}

/// Whether the service's pods are replaced even if its manifest is the same. As `docker compose up`
/// restarts what has stopped, failing pods do not wait for their back-off.
pub fn starts_over(service: &Service, live: &Live) -> bool {
    service.action == Action::Recreate
        || live.find(&service.workload).is_some_and(|stored| condition(stored, "Failed"))
        || !live.health(service).failing_pods().is_empty()
}

fn compare(path: &str, old: &Value, new: &Value, fields: &mut Vec<String>) {
    match (old, new) {
        _ if old == new => {}
        (Value::Object(a), Value::Object(b)) => {
            let names: BTreeSet<&str> = a.keys().chain(b.keys()).map(String::as_str).collect();
            for name in names.into_iter().filter(|name| *name != last_applied::ANNOTATION) {
                compare(&format!("{path}.{name}"), &old[name], &new[name], fields);
            }
        }
        (Value::Array(a), Value::Array(b))
            if path.ends_with(".containers") && a.len() == b.len() =>
        {
            for (index, (old, new)) in a.iter().zip(b).enumerate() {
                compare(&format!("{path}[{index}]"), old, new, fields);
            }
        }
        _ => fields.push(path.trim_start_matches('.').to_owned()),
    }
}

/// Names changed volumes by where they are mounted, and drops annotations that only echo a change.
fn simplify(old: &Value, new: &Value, fields: &mut Vec<String>) {
    let volumes = "/spec/template/spec/volumes";
    for volume in list(new, volumes).iter().filter(|one| !list(old, volumes).contains(one)) {
        let mounts = list(new, "/spec/template/spec/containers/0/volumeMounts").iter();
        for mount in mounts.filter(|one| one["name"] == volume["name"]) {
            fields.retain(|field| field != "spec.template.spec.volumes");
            fields.push(format!("mount {}", text(mount, "/mountPath")));
        }
    }
    let domain = SPEC_HASH_ANNOTATION.split('/').next().unwrap_or_default();
    let is_own = |field: &str| field.contains(&format!("annotations.{domain}/"));
    let has = |end: &str| fields.iter().any(|field| field.ends_with(end));
    if has("/image-id") && !has(".image") {
        fields.push("image".to_owned());
    }
    if !fields.iter().all(|field| is_own(field)) {
        fields.retain(|field| !is_own(field));
    }
}

fn of_service(service: &Service, live: &Live) -> Difference {
    let wanted = &service.workload;
    let Some(stored) = live.of(service.label()).iter().find(|one| is_workload(one)) else {
        return Difference::new(wanted, Change::Created);
    };
    if key(stored) != key(wanted) {
        let fields = vec!["kind".to_owned()];
        return Difference { restarts: true, fields, ..Difference::new(wanted, Change::Replaced) };
    }
    let mut difference = Difference::between(Some(stored), wanted);
    difference.restarts = replaces_pods(stored, wanted) || starts_over(service, live);
    if difference.restarts && is_job(wanted) {
        difference.change = Change::Replaced;
    } else if difference.restarts || stopped::is_stopped(stored) {
        difference.change = Change::Configured;
    }
    difference
}

/// What the release would do to each object, before admission. `live` is from [`crate::read`].
#[must_use]
pub fn diff(spec: &Spec, live: &[Value]) -> Vec<Difference> {
    let (before, live) = (capture(live), Live::new(live.to_vec()));
    let wanted = supporting(spec);
    let mut all: Vec<_> =
        wanted.iter().map(|one| Difference::between(live.find(one), one)).collect();
    all.extend(
        spec.services.iter().filter(|one| is_applied(one)).map(|one| of_service(one, &live)),
    );
    for old in stale(spec, &before) {
        if wanted.iter().all(|new| key(new) != key(old)) {
            all.push(Difference::new(old, Change::Pruned));
        }
    }
    all
}
