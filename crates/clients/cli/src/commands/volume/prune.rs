//! `volume prune`: has the leader list what restores and earlier volumes have left, and remove it.

use clap::Args;
use quorate_client::ListOptions;
use quorate_objects::own::operation::Work;
use quorate_objects::own::volume_backup::VolumeBackup;
use quorate_objects::volume_backup::Leftover;

use super::claim_name::parse_claim;
use super::request::Claim;
use crate::context::Context;
use crate::error::{CliError, Result, unless_absent};
use crate::operation;
use crate::output::{print, size, table};
use crate::terminal::require_consent;

#[derive(Args, Debug)]
pub struct Prune {
    /// Only this PVC, and also what may be the last copy of some data, such as all backups of a deleted PVC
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
            let options = ListOptions { namespace, ..ListOptions::default() };
            let all = client.list_as::<VolumeBackup>(&options).await?.into_iter();
            all.filter_map(|one| one.metadata.namespace.zip(one.metadata.name)).collect()
        };
        let mut rows =
            vec![["PVC", "NAME", "BACKUPS", "SIZE", "ACTION"].map(str::to_owned).to_vec()];
        let (mut removals, mut failures) = (Vec::new(), Vec::new());
        for (namespace, name) in &names {
            let claim = Claim { client: &client, namespace, name };
            let found = match Box::pin(leftovers(claim)).await {
                Ok(found) => found,
                Err(error) => {
                    failures.push(format!("{namespace}/{name}: {}", error.message()));
                    continue;
                }
            };
            for one in &found {
                let action = match (one.superseded, &self.claim) {
                    (true, _) => "remove",
                    (false, Some(_)) => "remove, although it may be the last copy",
                    (false, None) => "keep: it may be the last copy; name the PVC to remove it",
                };
                let size = one.bytes.map_or_else(|| "<unknown>".to_owned(), size::bytes);
                let claim = format!("{namespace}/{name}");
                rows.push(table::row(&[&claim, &one.name, &one.backups, &size, &action]));
            }
            let doomed = found
                .into_iter()
                .filter(|one| !self.dry_run && (one.superseded || self.claim.is_some()));
            // Separately, because only an administrator may remove PVs.
            let (volumes, series): (Vec<_>, _) =
                doomed.map(|one| one.name).partition(|name| name.starts_with("pv/"));
            let groups = [volumes, series].into_iter().filter(|names| !names.is_empty());
            removals.extend(groups.map(|names| (claim, names)));
        }
        if rows.len() > 1 {
            print::text(&table::render(&rows))?;
        } else if failures.is_empty() {
            print::line("There is nothing to prune")?;
        }
        if !removals.is_empty() && !self.yes {
            require_consent("Remove them for good?", "removed").await?;
        }
        for (claim, names) in removals {
            if let Err(error) = prune(claim, Some(names)).await {
                failures.push(format!("{}/{}: {}", claim.namespace, claim.name, error.message()));
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(CliError::local(failures.join("\n"))) }
    }
}

async fn prune(claim: Claim<'_>, remove: Option<Vec<String>>) -> Result<()> {
    let work = Work::PruneBackups { claim: claim.name.to_owned(), remove };
    operation::run(claim.client, claim.namespace, work).await
}

async fn leftovers(claim: Claim<'_>) -> Result<Vec<Leftover>> {
    prune(claim, None).await?;
    let found = claim.client.get_as::<VolumeBackup>(claim.namespace, claim.name).await;
    Ok(unless_absent(found)?.map(|it| it.status.leftovers).unwrap_or_default())
}
