//! `volume list`: the state of PVCs' backups, from their records.

use std::collections::BTreeMap;

use clap::Args;
use jiff::Timestamp;
use quorate_client::{Client, ClientError, ListOptions};
use quorate_objects::k8s_openapi::api::core::v1::{
    Namespace, PersistentVolume, PersistentVolumeClaim,
};
use quorate_objects::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::own::operation::Work;
use quorate_objects::own::volume_backup::{VolumeBackup, records};
use quorate_objects::volume_backup::{Policy, Record, problem};
use quorate_objects::{storage, time};
use serde::Serialize;

use super::claim_name::parse_claim;
use super::request::{Claim, activity};
use crate::context::Context;
use crate::error::Result;
use crate::operation;
use crate::output::{JsonFormat, print, size, table};

const NONE: &str = "<none>";
const UNKNOWN: &str = "<unknown>";
/// How much of a series is shown.
const SERIES_CHARS: usize = 8;

#[derive(Args, Debug)]
pub struct List {
    /// List the backups of this PVC, which may have been deleted
    #[arg(value_name = "PVC", value_parser = parse_claim)]
    claim: Option<String>,
    /// List the PVCs of all namespaces
    #[arg(long, short = 'A', conflicts_with = "claim")]
    all_namespaces: bool,
    /// First check the PVC's repository, which the cluster otherwise does hourly
    #[arg(long, requires = "claim")]
    refresh: bool,
    /// Output format
    #[arg(long, short)]
    output: Option<JsonFormat>,
}

/// One PVC, as `-o json` shows it.
#[derive(Serialize)]
struct Entry {
    namespace: String,
    name: String,
    schedule: Option<String>,
    problem: Option<String>,
    status: Record,
    /// Only its backups are left.
    deleted: bool,
    /// Whether its present volume has a restorable backup; null for a user who cannot read PVs.
    #[serde(rename = "backedUp")]
    backed_up: Option<bool>,
}

impl Entry {
    fn of_deleted(VolumeBackup { metadata, status }: VolumeBackup) -> Self {
        Self {
            namespace: metadata.namespace.unwrap_or_default(),
            name: metadata.name.unwrap_or_default(),
            schedule: None,
            problem: None,
            status: Record { job: None, ..status },
            deleted: true,
            backed_up: None,
        }
    }
}

impl List {
    pub async fn run(self, context: &Context) -> Result<()> {
        let (client, namespace) = (context.client()?, context.namespace());
        let now = time::timestamp();
        let entries = match &self.claim {
            Some(name) => {
                Box::pin(self.one(Claim { client: &client, namespace, name }, now)).await?
            }
            None => Box::pin(self.all(&client, namespace, now)).await?,
        };
        if self.output.is_some() {
            return print::json(&entries);
        }
        let rows = match entries.first().filter(|_| self.claim.is_some()) {
            Some(entry) => {
                if let Some(problem) = &entry.problem {
                    eprintln!("Warning: {problem}");
                }
                if entry.status.backups.is_empty() && !self.refresh {
                    eprintln!("No backup is known; --refresh looks for those of an earlier PVC.");
                }
                backup_rows(&entry.status, now)
            }
            None => claim_rows(&entries, self.all_namespaces, now),
        };
        print::text(&table::render(&rows))
    }

    async fn one(&self, claim: Claim<'_>, now: Timestamp) -> Result<Vec<Entry>> {
        let Claim { client, namespace, name } = claim;
        let check =
            || operation::run(client, namespace, Work::CheckBackups { claim: name.to_owned() });
        if self.refresh {
            check().await?;
        }
        let missing = match claim.get().await {
            Err(error) if error.is_not_found() => error,
            found => {
                let found = found?;
                let record = claim.record(&found).await?;
                return entries(client, &[found], |_| record.clone(), now).await;
            }
        };
        if !self.refresh
            && let Err(error) = check().await
        {
            eprintln!("Warning: failed to look for backups of a deleted PVC: {}", error.message());
        }
        let object =
            client.get_as::<VolumeBackup>(namespace, name).await.inspect_err(warn_unread).ok();
        let object = object.filter(|it| !it.status.backups.is_empty()).ok_or(missing)?;
        eprintln!(
            "The PVC was deleted; `quorate volume restore -n {namespace} {name}` brings it back."
        );
        Ok(vec![Entry::of_deleted(object)])
    }

    /// The JSON has only PVCs that exist, as programs expect.
    async fn all(&self, client: &Client, namespace: &str, now: Timestamp) -> Result<Vec<Entry>> {
        let namespace = if self.all_namespaces { "" } else { namespace }.to_owned();
        let options = ListOptions { namespace, ..ListOptions::default() };
        let claims: Vec<PersistentVolumeClaim> = client.list_as(&options).await?;
        let listed = client.list_as::<VolumeBackup>(&options).await;
        let copies: Vec<_> = claims.iter().map(VolumeBackup::copy_in).collect();
        let record_of = records(copies.iter().chain(listed.iter().flatten()));
        let mut all = entries(client, &claims, record_of, now).await?;
        if self.output.is_none() {
            let stored = listed.inspect_err(warn_unread).unwrap_or_default();
            for entry in stored.into_iter().map(Entry::of_deleted) {
                if !all.iter().any(|it| it.namespace == entry.namespace && it.name == entry.name) {
                    all.push(entry);
                }
            }
        }
        Ok(all)
    }
}

fn warn_unread(error: &ClientError) {
    if !error.is_not_found() {
        eprintln!("Warning: failed to read the backups of deleted PVCs: {}", error.message);
    }
}

async fn entries(
    client: &Client,
    claims: &[PersistentVolumeClaim],
    record_of: impl Fn(&PersistentVolumeClaim) -> Record,
    now: Timestamp,
) -> Result<Vec<Entry>> {
    let (mut namespaces, mut entries) = (BTreeMap::new(), Vec::new());
    let volumes =
        client.list_as::<PersistentVolume>(&ListOptions::default()).await.unwrap_or_default();
    let volumes: BTreeMap<_, _> =
        volumes.iter().map(|it| (it.metadata.name.as_deref(), it)).collect();
    for claim in claims {
        let volume = volumes.get(&storage::volume_of(claim)).copied();
        let namespace = claim.metadata.namespace.clone().unwrap_or_default();
        if !namespaces.contains_key(&namespace) {
            let found = client.get_as::<Namespace>("", &namespace).await;
            if let Err(error) = &found {
                eprintln!("Warning: the schedule of namespace {namespace} is unknown: {error}");
            }
            namespaces.insert(namespace.clone(), found.ok());
        }
        let parent = namespaces.get(&namespace).and_then(Option::as_ref);
        let status = record_of(claim);
        entries.push(Entry {
            name: claim.metadata.name.clone().unwrap_or_default(),
            schedule: Policy::of(claim, parent).ok().flatten().map(|policy| policy.text),
            problem: problem(claim, status.clone(), volume, parent, now)
                .map(|problem| problem.to_string()),
            deleted: false,
            backed_up: volume.map(|volume| status.restorable(volume).is_some()),
            status,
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
        let has_had_backup = record.last_success.is_some() || record.restored.is_some();
        let state = match &entry.problem {
            _ if entry.deleted => "the PVC was deleted",
            _ if record.job.is_some() => activity(record),
            Some(problem) => problem.as_str(),
            None if record.error.is_some() => "the last backup failed",
            None if record.backups.is_empty() => "no backup",
            None if !entry.backed_up.unwrap_or(has_had_backup) => {
                "only backups of an earlier volume"
            }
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
    let headings = ["ID", "TIME", "AGE", "SIZE", "SERIES", "ORIGIN", "FILES"];
    let mut rows = vec![headings.map(str::to_owned).to_vec()];
    for backup in &record.backups {
        let (made, age) = (time::format(backup.time.0), time::age(backup.time.0, now));
        let size = backup.bytes.map_or(UNKNOWN.to_owned(), size::bytes);
        let series = format!("{:.SERIES_CHARS$}", backup.series);
        let origin = backup.lineage.as_ref().map_or(UNKNOWN.to_owned(), |line| {
            format!("{}/{:.SERIES_CHARS$}", if line.chosen { "restored" } else { "new" }, line.id)
        });
        let files = backup.changed.map_or(UNKNOWN, |it| if it { "changing" } else { "consistent" });
        rows.push(table::row(&[&backup.id, &made, &age, &size, &series, &origin, &files]));
    }
    rows
}
