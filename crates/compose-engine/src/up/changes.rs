//! The writes of `compose up`: what it may touch, what it applies, and what it prunes.

use std::collections::BTreeSet;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_cli::error::{CliError, Result};
use quorate_cli::json;
use quorate_cli::output::print;
use quorate_client::{Applied, Change, Object};
use quorate_compose::Project;
use quorate_compose::translate::{
    Application, PROJECT_LABEL, SPEC_HASH_ANNOTATION, Workload, WorkloadKind, claim_name,
    service_label,
};
use quorate_objects::rollback;
use serde_json::Value;

use super::health::Health;
use crate::deployed::{
    Deployed, VOLUME, annotation, has_owner, is_terminating, is_workload, label, namespace_object,
    reference, service_name, service_of,
};
use crate::{claims, stopped};

const CONCURRENT_READS: usize = 16;

/// Whether `object` is the stored form of `wanted`.
fn is_same(object: &Object, wanted: &Value) -> bool {
    object.kind == json::text(wanted, "/kind") && object.name == json::name(wanted)
}

/// A Service cannot gain or lose its ClusterIP; it has to be created again.
fn can_become(object: &Object, wanted: &Value) -> bool {
    let is_headless = |value: &Value| json::text(value, "/spec/clusterIP") == "None";
    is_headless(&object.value) == is_headless(wanted)
}

/// Whether a part of a pod's spec names this ConfigMap or Secret.
fn uses(spec: &Value, object: &Object) -> bool {
    match spec {
        Value::String(text) => *text == object.name && object.kind != "NetworkPolicy",
        Value::Array(items) => items.iter().any(|item| uses(item, object)),
        Value::Object(fields) => fields.values().any(|field| uses(field, object)),
        _ => false,
    }
}

/// The pods among `objects` that stay, and the ReplicaSets that a Deployment may be rolled back to.
fn users(objects: &[Object]) -> Vec<&Object> {
    let deployments = objects.iter().filter(|object| object.kind == "Deployment");
    let targets: BTreeSet<&str> =
        deployments.filter_map(|one| annotation(&one.value, rollback::TARGET_ANNOTATION)).collect();
    let is_user = |object: &&Object| match object.kind.as_str() {
        "Pod" => !is_terminating(object),
        "ReplicaSet" => targets.contains(object.name.as_str()),
        _ => false,
    };
    objects.iter().filter(is_user).collect()
}

/// What can be applied before any of the workloads starts.
fn prerequisites<'a>(
    application: &'a Application,
    selected: &'a [&Workload],
) -> impl Iterator<Item = &'a Value> {
    application.shared.iter().chain(selected.iter().flat_map(|workload| &workload.supporting))
}

/// Checks, before anything is built or written, that no object of the project's belongs to
/// somebody else, and that its external objects exist.
pub async fn check(
    deployed: &Deployed,
    file: &Project,
    application: &Application,
    selected: &[&Workload],
) -> Result<()> {
    let Deployed { project, namespace, .. } = deployed;
    let wanted = prerequisites(application, selected).chain(selected.iter().map(|one| &one.object));
    let reads = wanted.map(|value| deployed.get(json::text(value, "/kind"), json::name(value)));
    let found: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
    let mut problems = Vec::new();
    for object in found.iter().flatten() {
        let (name, owner) = (&object.name, label(&object.value, PROJECT_LABEL));
        if object.kind == VOLUME && owner != Some(project.as_str()) {
            // As in Docker Compose, projects share a volume that has its own `name`.
            let mut named = file.volumes.iter().filter(|(_, volume)| volume.name.is_some());
            let is_usable = match owner {
                Some(_) => named.any(|(key, volume)| claim_name(file, key, volume) == *name),
                None => claims::is_restored(object),
            };
            if !is_usable {
                problems.push(format!(
                    "error: the PVC {name} exists and is not part of project {project}; to use its \
                     data, run `quorate label -n {namespace} --overwrite pvc {name} \
                     {PROJECT_LABEL}={project}`, or else choose another namespace with -n"
                ));
            }
            continue;
        }
        let owner = match owner {
            Some(owner) if owner == project => continue,
            Some(owner) => format!("belongs to project {owner}"),
            None => format!("is not part of project {project}"),
        };
        problems.push(format!(
            "error: {} exists in namespace {namespace} and {owner}; delete it, or choose another \
             namespace with -n",
            reference(&object.value)
        ));
    }
    for external in &application.external {
        let (kind, name) = (external.kind, &external.name);
        let has = |object: &Object, key: &str| {
            ["data", "binaryData"].iter().any(|field| object.value[field].get(key).is_some())
        };
        match (deployed.get(kind, name).await?, &external.key) {
            (None, _) if kind == VOLUME => problems.push(format!(
                "error: the external {kind} {name} does not exist in namespace {namespace}; create or \
                 restore it. To adopt a Docker volume, remove `external` and set `name` to that volume's"
            )),
            (None, _) => problems.push(format!(
                "error: the external {kind} {name} does not exist in namespace {namespace}; create \
                 it, or remove `external` from the file"
            )),
            (Some(object), Some(key)) if !has(&object, key) => problems.push(format!(
                "error: the external {kind} {name} in namespace {namespace} has no key {key:?}; \
                 add it"
            )),
            _ => {}
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(CliError::Plain(problems.join("\n"))) }
}

/// The project's objects that the file no longer yields, by when they are deleted. Volumes are
/// never among them.
#[derive(Debug, Default)]
pub struct Stale<'a> {
    /// Orphaned workloads, and Services, whose ports their successors may need.
    pub first: Vec<&'a Object>,
    /// NetworkPolicies, once their successors exist.
    pub policies: Vec<&'a Object>,
    /// What pods that are being replaced still use.
    pub last: Vec<&'a Object>,
    /// The services that the file does not define, and that stay.
    pub kept_orphans: BTreeSet<&'a str>,
}

impl<'a> Stale<'a> {
    pub fn find(
        project: &Project,
        application: &Application,
        selected: &[&Workload],
        existing: &'a [Object],
        remove_orphans: bool,
    ) -> Self {
        let names = project.services.keys().chain(project.disabled_services.keys());
        let defined: BTreeSet<String> = names.map(|name| service_label(name)).collect();
        let is_orphan = |service: &str| !defined.contains(service);
        let is_selected = |service: &str| selected.iter().any(|one| one.name == service);
        let is_managed =
            |service: &str| is_selected(service) || remove_orphans && is_orphan(service);
        // A service that this run leaves alone may need what the services shared before.
        let workloads = existing.iter().filter(|object| is_workload(object));
        let manages_all = workloads.filter_map(service_of).all(is_managed);
        let mut stale = Self::default();
        for object in existing {
            let is_wanted = |wanted: &Value| is_same(object, wanted) && can_become(object, wanted);
            let wanted = application.objects().any(is_wanted);
            if wanted || object.kind == VOLUME || has_owner(object) {
                continue;
            }
            let service = service_of(object);
            if !service.map_or(manages_all, is_managed) {
                if is_workload(object) && service.is_some_and(is_orphan) {
                    stale.kept_orphans.insert(service_name(object));
                }
                continue;
            }
            match object.kind.as_str() {
                "ConfigMap" | "Secret" => stale.last.push(object),
                "NetworkPolicy" if service.is_some_and(is_orphan) => stale.last.push(object),
                "NetworkPolicy" => stale.policies.push(object),
                // `Changes::start` replaces a workload of another kind when its turn has come.
                _ if is_workload(object) && service.is_some_and(is_selected) => {}
                _ => stale.first.push(object),
            }
        }
        stale
    }
}

/// What is done to a service when its turn has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Apply its workload.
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

/// The result of an [`Action`].
#[derive(Clone, Copy, Debug)]
pub struct Started {
    pub change: Change,
    /// The workload's generation, from which on a rollback undoes this command's change.
    pub generation: Option<i64>,
}

/// Writes a project's objects.
pub struct Changes<'a> {
    pub deployed: &'a Deployed,
    /// Whether to print a line for each object, as `apply` does.
    report: bool,
    dry_run: bool,
    /// In a dry run, the namespace may not exist, and then no master accepts an object.
    has_namespace: bool,
}

impl<'a> Changes<'a> {
    /// For a project that is deployed.
    pub fn new(deployed: &'a Deployed) -> Self {
        Self { deployed, report: false, dry_run: false, has_namespace: true }
    }

    /// Creates the namespace if it is missing.
    pub async fn begin(deployed: &'a Deployed, report: bool, dry_run: bool) -> Result<Self> {
        let mut changes = Self { report, dry_run, ..Self::new(deployed) };
        match deployed.get("Namespace", &deployed.namespace).await {
            Ok(Some(_)) => {}
            Ok(None) => {
                changes.apply(&namespace_object(&deployed.namespace)).await?;
                changes.has_namespace = !dry_run;
            }
            // A user's role may cover the namespace's contents only.
            Err(error) if error.is("Forbidden") => {}
            Err(error) => return Err(error),
        }
        Ok(changes)
    }

    /// Applies everything but the workloads, so that all names resolve before any of them starts.
    pub async fn prepare(
        &self,
        application: &Application,
        selected: &[&Workload],
        stale: &Stale<'_>,
    ) -> Result<()> {
        self.prune(&stale.first).await?;
        for value in prerequisites(application, selected) {
            let is_replaced = stale.first.iter().any(|old| is_same(old, value));
            if is_replaced && self.dry_run {
                self.print(value, "created")?;
                continue;
            }
            self.apply(value).await?;
        }
        self.prune(&stale.policies).await
    }

    /// Applies what a one-off pod of the service needs. Its Services, and whatever else affects the
    /// service's running pods, are left alone.
    pub async fn provide_volumes(&self, workload: &Workload) -> Result<()> {
        let is_mounted = |one: &&Value| matches!(json::text(one, "/kind"), "ConfigMap" | "Secret");
        for value in workload.supporting.iter().filter(is_mounted) {
            self.apply(value).await?;
        }
        Ok(())
    }

    /// Carries out a service's action. `objects` are the project's workloads and `DETAIL_KINDS`.
    pub async fn start(
        &self,
        workload: &Workload,
        action: Action,
        objects: &[Object],
    ) -> Result<Started> {
        let stored = objects.iter().find(|object| is_same(object, &workload.object));
        match (action, stored) {
            (Action::Update, _) => self.update(workload, objects, false).await,
            (Action::Recreate, _) => self.update(workload, objects, true).await,
            (Action::Start | Action::Restart, Some(stored)) => {
                let restart = (action == Action::Restart).then(|| stopped::restart(stored));
                let patch = stopped::resume(stored).or(restart.flatten());
                self.amend(stored, patch, Change::Unchanged).await
            }
            _ => Ok(Started { change: Change::Unchanged, generation: None }),
        }
    }

    /// Applies a workload. As `docker compose up` restarts what has stopped, the failing pods of an
    /// unchanged one are replaced at once, instead of after their back-off.
    async fn update(
        &self,
        workload: &Workload,
        objects: &[Object],
        recreate: bool,
    ) -> Result<Started> {
        let wanted = &workload.object;
        let failing = Health::of(workload, objects).failing_pods();
        let (mut replaced, mut before) = (false, None);
        let own =
            |object: &&Object| is_workload(object) && service_of(object) == Some(&workload.name);
        for old in objects.iter().filter(own) {
            let hash = |value| annotation(value, SPEC_HASH_ANNOTATION);
            let rerun = workload.kind == WorkloadKind::Job
                && (hash(&old.value) != hash(wanted)
                    || json::condition(&old.value, "Failed")
                    || !failing.is_empty()
                    || recreate);
            if !rerun && is_same(old, wanted) {
                before = Some(&old.value["spec"]["template"]);
                continue;
            }
            replaced = true;
            if !self.dry_run {
                self.deployed.delete_with_pods(old).await?;
                self.deployed.wait_until_gone(old).await?;
            }
            self.print(&old.value, "deleted")?;
        }
        let created = Started { change: Change::Created, generation: None };
        if replaced && self.dry_run {
            return self.print(wanted, "created").map(|()| created);
        }
        let Some(Applied { object, mut change }) = self.apply(wanted).await? else {
            return Ok(created);
        };
        if self.dry_run {
            return Ok(Started { change, generation: None });
        }
        if change == Change::Unchanged && !failing.is_empty() && !recreate {
            for pod in failing {
                self.deployed.delete(pod).await?;
            }
            change = Change::Configured;
        }
        // Not part of the manifest, because the next apply would take it back and replace the pods.
        if recreate && before == Some(&object.value["spec"]["template"]) {
            change = self.amend(&object, stopped::restart(&object), change).await?.change;
        }
        self.amend(&object, stopped::reset(&object), change).await
    }

    /// Applies a patch, if there is one, to a workload that has had `change`.
    async fn amend(
        &self,
        stored: &Object,
        patch: Option<Value>,
        change: Change,
    ) -> Result<Started> {
        let generation = Some(json::int(&stored.value, "/metadata/generation"));
        let Some(patch) = patch else { return Ok(Started { change, generation }) };
        self.deployed.patch(&stored.kind, &stored.name, &patch).await?;
        let change = if patch["spec"].is_null() { change } else { Change::Configured };
        Ok(Started { change, generation })
    }

    /// Prunes what no pod and no rollback needs. The rest is left for the next run, because without a
    /// wait the old pods may stay, and could not restart without it.
    pub async fn prune_unused(&self, objects: &[&Object]) -> Result<()> {
        if objects.is_empty() {
            return Ok(());
        }
        let all = self.deployed.list(&["Pod", "Deployment", "ReplicaSet"]).await?;
        let users = users(&all);
        let is_unused =
            |object: &&Object| !users.iter().any(|one| uses(&one.value["spec"], object));
        self.prune(&objects.iter().copied().filter(is_unused).collect::<Vec<_>>()).await
    }

    async fn prune(&self, objects: &[&Object]) -> Result<()> {
        for object in objects {
            let volumes = json::list(&object.value, "/spec/template/spec/volumes");
            // A renamed service must not start beside its earlier self.
            let has_data = volumes.iter().any(|one| one["persistentVolumeClaim"].is_object());
            if !self.dry_run && has_data {
                self.deployed.delete_with_pods(object).await?;
                self.deployed.wait_until_gone(object).await?;
            } else if !self.dry_run {
                self.deployed.delete(object).await?;
            }
            if is_workload(object) {
                eprintln!("{} removed", service_name(object));
            }
            self.print(&object.value, "pruned")?;
        }
        Ok(())
    }

    /// Returns nothing in a dry run without a namespace.
    async fn apply(&self, value: &Value) -> Result<Option<Applied>> {
        if !self.has_namespace {
            return self.print(value, "created").map(|()| None);
        }
        let mut applied = self.deployed.apply(value, self.dry_run).await?;
        // An interrupted `down` may have left it half deleted.
        if is_terminating(&applied.object) && !self.dry_run {
            self.deployed.wait_until_gone(&applied.object).await?;
            applied = self.deployed.apply(value, false).await?;
        }
        self.print(value, &applied.change.to_string())?;
        Ok(Some(applied))
    }

    fn print(&self, value: &Value, verb: &str) -> Result<()> {
        if !self.report {
            return Ok(());
        }
        let suffix = if self.dry_run { " (dry run)" } else { "" };
        print::line(&format!("{} {verb}{suffix}", reference(value)))
    }
}

#[cfg(test)]
#[path = "changes_test.rs"]
mod tests;
