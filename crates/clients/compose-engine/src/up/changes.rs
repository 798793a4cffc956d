//! What `up` and `run` do around a release: they check whose its objects are, and write what it only
//! names, which is the namespace, Secrets and ConfigMaps.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_cli::error::{CliError, Result};
use quorate_cli::json;
use quorate_cli::output::print;
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::translate::{Application, Workload, claim_name, files};
use quorate_objects::compose::PROJECT_LABEL;
use serde_json::Value;

use crate::claims;
use crate::deployed::{Deployed, VOLUME, is_terminating, label, namespace_object, reference};

const CONCURRENT_READS: usize = 16;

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

/// Writes the objects that a release does not contain.
pub struct Changes<'a> {
    deployed: &'a Deployed,
    /// Whether to print a line for each object, as `apply` does.
    report: bool,
    dry_run: bool,
    /// In a dry run, the namespace may not exist, and then no master accepts an object.
    pub has_namespace: bool,
}

impl<'a> Changes<'a> {
    /// Creates the namespace if it is missing.
    pub async fn begin(deployed: &'a Deployed, report: bool, dry_run: bool) -> Result<Self> {
        let mut changes = Self { deployed, report, dry_run, has_namespace: true };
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

    /// Their names depend on their content, so this affects no running pod.
    pub async fn write_files(&self, selected: &[&Workload]) -> Result<()> {
        for value in files(selected) {
            self.apply(value).await?;
        }
        Ok(())
    }

    async fn apply(&self, value: &Value) -> Result<()> {
        if !self.has_namespace {
            return self.print(value, "created");
        }
        let mut applied = self.deployed.apply(value, self.dry_run).await?;
        // An interrupted `down` may have left it half deleted.
        if is_terminating(&applied.object) && !self.dry_run {
            self.deployed.wait_until_gone(&applied.object).await?;
            applied = self.deployed.apply(value, false).await?;
        }
        self.print(value, &applied.change.to_string())
    }

    fn print(&self, value: &Value, verb: &str) -> Result<()> {
        if !self.report {
            return Ok(());
        }
        let suffix = if self.dry_run { " (dry run)" } else { "" };
        print::line(&format!("{} {verb}{suffix}", reference(value)))
    }
}
