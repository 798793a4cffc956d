//! The `compose ls` command: lists the cluster's projects.

use std::collections::BTreeMap;

use clap::Args;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::{print, table};
use quorate_cli::resource;
use quorate_client::Client;
use quorate_compose::translate::namespace_name;
use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::own::release::Release;
use quorate_release::capture;
use serde_json::{Value, json};

use crate::deployed::{WORKLOAD_KINDS, is_workload, label, list_labelled};
use crate::project::ProjectArgs;
use crate::ps::Format;
use crate::releases::history::{self, History};

/// Arguments of `quorate compose ls`.
#[derive(Args, Debug)]
pub struct Ls {
    /// Output format; json prints one object per line
    #[arg(long, value_enum, default_value = "table", group = "output")]
    format: Format,
    /// Print only the names of the projects
    #[arg(long, short, group = "output")]
    quiet: bool,
}

#[derive(Default)]
struct Found {
    workloads: Vec<Value>,
    releases: Vec<Release>,
}

impl Ls {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let namespace = context.globals.namespace.as_deref().unwrap_or_default();
        let projects = match find(&context.client()?, namespace).await {
            Err(error) if error.is("Forbidden") && namespace.is_empty() => {
                let refusal =
                    |_| CliError::local(format!("{}; name a namespace with -n", error.message()));
                let own = namespace_name(&args.name().map_err(refusal)?);
                eprintln!(
                    "You may not list all namespaces, so this is only {own}; -n names another."
                );
                find(&context.client()?, &own).await?
            }
            found => found?,
        };
        if self.quiet {
            return projects.keys().try_for_each(|(name, _)| print::line(name));
        }
        let mut rows = Vec::new();
        for ((name, namespace), Found { workloads, releases }) in projects {
            let history = History::new(releases);
            let current = history.current(&capture(&workloads)).map(|one| one.status.number);
            let last = history.releases.iter().max_by_key(|one| one.status.number);
            let outcome = history.unfinished().or(last).map(|one| one.status.phase);
            if matches!(self.format, Format::Json) {
                let entry = json!({
                    "Name": name,
                    "Namespace": namespace,
                    "Services": workloads.len(),
                    "Release": current,
                    "LastDeploy": outcome,
                });
                print::data(&format!("{entry}\n"))?;
            }
            rows.push(vec![
                name,
                namespace,
                workloads.len().to_string(),
                current.map_or_else(|| "-".to_owned(), |number| number.to_string()),
                outcome.map_or_else(|| "-".to_owned(), |phase| format!("{phase:?}")),
            ]);
        }
        let headings = ["NAME", "NAMESPACE", "SERVICES", "RELEASE", "LAST DEPLOY"];
        match self.format {
            Format::Table => print::text(&table::with_headings(&headings, rows)),
            Format::Json => Ok(()),
        }
    }
}

/// The projects by name and namespace.
async fn find(client: &Client, namespace: &str) -> Result<BTreeMap<(String, String), Found>> {
    let mut projects: BTreeMap<(String, String), Found> = BTreeMap::new();
    for kind in WORKLOAD_KINDS {
        let objects =
            list_labelled(client, resource::by_name(kind)?, namespace, PROJECT_LABEL).await?;
        for object in objects.into_iter().filter(is_workload) {
            let name = label(&object.value, PROJECT_LABEL).unwrap_or_default().to_owned();
            projects.entry((name, object.namespace)).or_default().workloads.push(object.value);
        }
    }
    let releases = match history::list(client, namespace, "").await {
        Err(error) if history::is_not_allowed(&error) => Vec::new(),
        listed => listed?,
    };
    for release in releases {
        let key = (release.spec.project.clone(), release.namespace().to_owned());
        projects.entry(key).or_default().releases.push(release);
    }
    Ok(projects)
}
