//! `volume list`: the state of PVCs' backups, from their records.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use jiff::Timestamp;
use quorate_client::{Client, ListOptions};
use quorate_objects::k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use quorate_objects::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::time;
use quorate_objects::volume_backup::{Policy, Record, problem};
use serde::Serialize;

use super::claim_name::parse_claim;
use super::request::{Claim, activity};
use crate::context::Context;
use crate::error::Result;
use crate::output::{print, size, table};

const NONE: &str = "<none>";
/// How much of a series is shown.
const SERIES_CHARS: usize = 8;

#[derive(Args, Debug)]
pub struct List {
    /// List the backups of this PVC
    #[arg(value_name = "PVC", value_parser = parse_claim)]
    claim: Option<String>,
    /// List the PVCs of all namespaces
    #[arg(long, short = 'A', conflicts_with = "claim")]
    all_namespaces: bool,
    /// Output format
    #[arg(long, short)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
}

/// One PVC, as `-o json` shows it.
#[derive(Serialize)]
struct Entry {
    namespace: String,
    name: String,
    schedule: Option<String>,
    problem: Option<String>,
    status: Record,
}

impl List {
    pub async fn run(self, context: &Context) -> Result<()> {
        let (client, namespace) = (context.client()?, context.namespace());
        let claims = match &self.claim {
            Some(name) => vec![Claim { client: &client, namespace, name }.get().await?],
            None => {
                let namespace = if self.all_namespaces { "" } else { namespace }.to_owned();
                client.list_as(&ListOptions { namespace, ..ListOptions::default() }).await?
            }
        };
        let now = time::timestamp();
        let entries = Box::pin(entries(&client, &claims, now)).await?;
        if self.output.is_some() {
            return print::data(&print::to_json(&serde_json::to_value(&entries)?)?);
        }
        let rows = match entries.first().filter(|_| self.claim.is_some()) {
            Some(entry) => {
                if let Some(problem) = &entry.problem {
                    eprintln!("Warning: {problem}");
                }
                backup_rows(&entry.status, now)
            }
            None => claim_rows(&entries, self.all_namespaces, now),
        };
        print::text(&table::render(&rows))
    }
}

async fn entries(
    client: &Client,
    claims: &[PersistentVolumeClaim],
    now: Timestamp,
) -> Result<Vec<Entry>> {
    let (mut namespaces, mut entries) = (BTreeMap::new(), Vec::new());
    for claim in claims {
        let namespace = claim.metadata.namespace.clone().unwrap_or_default();
        if !namespaces.contains_key(&namespace) {
            let found = client.get_as::<Namespace>("", &namespace).await;
            if let Err(error) = &found {
                eprintln!("Warning: the schedule of namespace {namespace} is unknown: {error}");
            }
            namespaces.insert(namespace.clone(), found.ok());
        }
        let parent = namespaces.get(&namespace).and_then(Option::as_ref);
        entries.push(Entry {
            name: claim.metadata.name.clone().unwrap_or_default(),
            schedule: Policy::of(claim, parent).ok().flatten().map(|policy| policy.text),
            problem: problem(claim, parent, now).map(|problem| problem.to_string()),
            // The problem says so if it cannot be read.
            status: Record::of(claim).unwrap_or_default(),
            namespace,
        });
    }
    Ok(entries)
}

fn claim_rows(entries: &[Entry], with_namespace: bool, now: Timestamp) -> Vec<Vec<String>> {
    let age = |at: Option<&Time>| at.map_or_else(|| NONE.to_owned(), |at| time::age(at.0, now));
    let heading = ["NAMESPACE", "NAME", "SCHEDULE", "BACKUPS", "LAST", "VERIFIED", "STATE"];
    let mut rows = vec![heading.map(str::to_owned)];
    for entry in entries {
        let record = &entry.status;
        let state = match &entry.problem {
            _ if record.job.is_some() => activity(record),
            Some(problem) => problem.as_str(),
            None if record.error.is_some() => "the last backup failed",
            None if record.backups.is_empty() => "no backup",
            None if record.off_cluster => "ok",
            None => "only on the cluster's machines",
        };
        rows.push([
            entry.namespace.clone(),
            entry.name.clone(),
            entry.schedule.as_deref().unwrap_or(NONE).to_owned(),
            record.backups.len().to_string(),
            age(record.backups.first().map(|backup| &backup.time)),
            age(record.last_verified.as_ref()),
            state.to_owned(),
        ]);
    }
    rows.iter().map(|row| row[usize::from(!with_namespace)..].to_vec()).collect()
}

fn backup_rows(record: &Record, now: Timestamp) -> Vec<Vec<String>> {
    let mut rows = vec![["ID", "TIME", "AGE", "SIZE", "SERIES"].map(str::to_owned).to_vec()];
    rows.extend(record.backups.iter().map(|backup| {
        vec![
            backup.id.clone(),
            time::format(backup.time.0),
            time::age(backup.time.0, now),
            backup.bytes.map_or_else(|| "<unknown>".to_owned(), size::bytes),
            backup.series.chars().take(SERIES_CHARS).collect(),
        ]
    }));
    rows
}
