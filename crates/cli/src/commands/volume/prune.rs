//! `volume prune`: has the leader list what restores and earlier volumes have left, and remove it.

use clap::Args;
use quorate_client::ListOptions;
use quorate_objects::own::operation::{Spec, Type};
use quorate_objects::own::volume_backup::VolumeBackup;
use quorate_objects::volume_backup::{Leftover, default_backup};

use super::claim_name::parse_claim;
use super::request::{Claim, confirm};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::operation;
use crate::output::{print, size, table};

#[derive(Args, Debug)]
pub struct Prune {
    /// Only this PVC. If it was deleted, all of its backups are removed
    #[arg(value_name = "PVC", value_parser = parse_claim)]
    claim: Option<String>,
    /// The PVCs of all namespaces
    #[arg(long, short = 'A', conflicts_with = "claim")]
    all_namespaces: bool,
    /// Only list what would be removed, with its size
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short, conflicts_with = "dry_run")]
    yes: bool,
}

impl Prune {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        let namespace = if self.all_namespaces { "" } else { context.namespace() }.to_owned();
        let names: Vec<(String, String)> = if let Some(name) = &self.claim {
            vec![(namespace, name.clone())]
        } else {
            let all = client
                .list_as::<VolumeBackup>(&ListOptions { namespace, ..ListOptions::default() })
                .await?;
            all.into_iter()
                .filter_map(|one| one.metadata.namespace.zip(one.metadata.name))
                .collect()
        };
        let mut rows =
            vec![["PVC", "NAME", "BACKUPS", "SIZE", "ACTION"].map(str::to_owned).to_vec()];
        let (mut removals, mut failures) = (Vec::new(), Vec::new());
        for (namespace, name) in &names {
            let claim = Claim { client: &client, namespace, name };
            let (found, is_last_copy) = match Box::pin(leftovers(claim)).await {
                Ok(found) => found,
                Err(error) => {
                    failures.push(format!("{namespace}/{name}: {}", error.message()));
                    continue;
                }
            };
            let (removes, action) = match (is_last_copy, &self.claim) {
                (false, _) => (true, "remove"),
                (true, Some(_)) => (true, "remove, although it may be the last copy"),
                (true, None) => (false, "keep: it may be the last copy; name the PVC to remove it"),
            };
            rows.extend(found.iter().map(|one| {
                let size = one.bytes.map_or_else(|| "<unknown>".to_owned(), size::bytes);
                vec![
                    format!("{namespace}/{name}"),
                    one.name.clone(),
                    one.backups.to_string(),
                    size,
                    action.to_owned(),
                ]
            }));
            if removes && !found.is_empty() && !self.dry_run {
                removals.push((claim, found.into_iter().map(|one| one.name).collect()));
            }
        }
        if rows.len() > 1 {
            print::text(&table::render(&rows))?;
        } else if failures.is_empty() {
            print::line("There is nothing to prune")?;
        }
        if !removals.is_empty() && !self.yes {
            confirm("Remove them for good?", "removed").await?;
        }
        for (claim, names) in removals {
            let spec = Spec { remove: Some(names), ..claim.spec(Type::PruneBackups) };
            let status = Box::pin(operation::attempt(&client, claim.namespace, spec)).await?;
            failures.extend(
                status.error.map(|why| format!("{}/{}: {why}", claim.namespace, claim.name)),
            );
        }
        if failures.is_empty() { Ok(()) } else { Err(CliError::local(failures.join("\n"))) }
    }
}

/// A PVC's leftovers, and whether they may hold data that has no other copy: the PVC was deleted, or
/// has started empty since.
async fn leftovers(claim: Claim<'_>) -> Result<(Vec<Leftover>, bool)> {
    operation::run(claim.client, claim.namespace, claim.spec(Type::PruneBackups)).await?;
    let record = match claim.client.get_as::<VolumeBackup>(claim.namespace, claim.name).await {
        Err(error) if error.is_not_found() => return Ok((Vec::new(), false)),
        found => found?.status,
    };
    let is_last_copy = record.uid.is_empty() || default_backup(&record.backups, None).is_err();
    Ok((record.leftovers, is_last_copy))
}
