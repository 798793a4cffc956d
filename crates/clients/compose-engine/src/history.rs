//! The `compose history` command: lists a project's releases, or shows one.

use std::collections::BTreeMap;

use clap::{Args, value_parser};
use quorate_cli::context::Context;
use quorate_cli::error::Result;
use quorate_cli::output::{hints, print, table};
use quorate_objects::own::release::Release;
use quorate_objects::time;
use serde_json::{Value, json};

use crate::deployed::{Deployed, WORKLOAD_KINDS};
use crate::project::ProjectArgs;
use crate::ps::Format;
use crate::releases::history::{History, contents};
use crate::releases::running;

/// Arguments of `quorate compose history`.
#[derive(Args, Debug)]
pub struct ShowHistory {
    /// Show this release, with its images and why it failed
    #[arg(value_parser = value_parser!(u32).range(1..))]
    number: Option<u32>,
    /// Output format; json prints one object per line
    #[arg(long, value_enum, default_value = "table")]
    format: Format,
}

impl ShowHistory {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let deployed = Deployed::new(context, &args.name()?)?;
        let history = History::read(&deployed).await?;
        let shown = match self.number {
            Some(number) => vec![history.numbered(number)?],
            None => history.releases.iter().collect(),
        };
        // A viewer may not list the project's Secrets.
        let workloads = deployed.list(&WORKLOAD_KINDS).await?;
        let current = history.current(&running(&workloads)).map(|one| one.status.number);
        if workloads.is_empty() {
            deployed.report_absence().await;
        } else if shown.is_empty() {
            eprintln!("The project has no releases; the next `up` records one.");
        } else if current.is_none() && history.unfinished().is_none() {
            eprintln!(
                "warning: no release is current: a deploy has failed without going back, or a \
                 service was changed without a release"
            );
        }
        let is_current = |one: &Release| current == Some(one.status.number);
        if matches!(self.format, Format::Json) {
            let mut entries = shown.iter().map(|one| entry(one, is_current(one)));
            return entries.try_for_each(|entry| print::data(&format!("{entry}\n")));
        }
        let headings = ["RELEASE", "OUTCOME", "AGE", "USER", "COMMIT", "NOTE"];
        let rows = shown.iter().map(|one| row(one, is_current(one)));
        print::text(&table::with_headings(&headings, rows))?;
        shown.first().filter(|_| self.number.is_some()).map_or(Ok(()), |one| print_details(one))
    }
}

fn images(release: &Release) -> BTreeMap<String, String> {
    let services = contents(release).services;
    services.iter().map(|one| (one.name.clone(), one.image().to_owned())).collect()
}

fn entry(release: &Release, is_current: bool) -> Value {
    let Release { metadata, spec, status } = release;
    json!({
        "Number": status.number,
        "Name": release.name(),
        "Current": is_current,
        "Outcome": status.phase,
        "User": status.user,
        "Commit": spec.commit,
        "Created": metadata.creation_timestamp,
        "RollbackTo": spec.rollback_to,
        "Adopted": status.adopted,
        "Images": images(release),
        "Error": status.error.clone().map(hints::complete),
    })
}

fn row(release: &Release, is_current: bool) -> Vec<String> {
    let Release { metadata, spec, status } = release;
    let cause = status.error.as_deref().and_then(|text| text.lines().next());
    let notes = [
        is_current.then(|| "current".to_owned()),
        status.adopted.then(|| "found running".to_owned()),
        spec.rollback_to.map(|number| format!("rollback to {number}")),
        cause.map(|line| hints::complete(line.trim_start_matches("error: ").to_owned())),
    ];
    vec![
        if status.number == 0 { "-".to_owned() } else { status.number.to_string() },
        format!("{:?}", status.phase),
        time::age_of(metadata.creation_timestamp.as_ref(), time::timestamp()),
        if status.user.is_empty() { "-".to_owned() } else { status.user.clone() },
        spec.commit.as_deref().unwrap_or("-").to_owned(),
        Vec::from_iter(notes.into_iter().flatten()).join("; "),
    ]
}

fn print_details(release: &Release) -> Result<()> {
    let rows = images(release).into_iter().map(|(service, image)| vec![service, image]);
    print::text(&format!("\n{}", table::with_headings(&["SERVICE", "IMAGE"], rows)))?;
    let Some(error) = &release.status.error else { return Ok(()) };
    print::text(&hints::complete(format!("\n{error}\n")))
}
