//! The `restore` command: rolls the running cluster back to a snapshot.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate_client::v1::RestoreResponse;
use quorate_client::{Client, ClientOptions, Code};

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::{print, table};

/// Limit on the upload, the safety backup and the restore together.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Arguments of `quorate restore`.
#[derive(Args, Debug)]
pub struct Restore {
    /// Snapshot or backup file to roll back to
    file: PathBuf,
    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Restore {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        (context.hooks.verify_snapshot)(self.file.clone(), None).await.map_err(CliError::local)?;
        let (leader, client) = Box::pin(connect_to_leader(context)).await?;
        let response = match Box::pin(client.restore(&self.file, self.dry_run)).await {
            Err(error) if error.code == Code::Unimplemented => {
                return Err(CliError::local(format!(
                    "the leader {leader} runs an older release: upgrade all masters, then run \
                     `quorate upgrade finalize`"
                )));
            }
            response => response?,
        };
        if !response.resources.is_empty() {
            print::line(render(&response).trim_end())?;
        }
        for warning in &response.warnings {
            eprintln!("Warning: {warning}");
        }
        let RestoreResponse { snapshot_revision, revision, safety_backup, resources, .. } =
            response;
        if resources.is_empty() {
            print::line("the cluster already matches the snapshot")?;
        }
        if self.dry_run {
            print::line("dry run: nothing was changed")?;
        } else {
            print::line(&format!(
                "restored the snapshot of revision {snapshot_revision} as revision {revision}\n\
                 the previous state is in {safety_backup} on {leader}"
            ))?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// The leader's name, and a client of only that master.
async fn connect_to_leader(context: &Context) -> Result<(String, Client)> {
    let (file, client) = (context.cluster()?, context.client()?);
    let mut statuses = client.statuses().await;
    // The load balancer may send the next connection to another master.
    statuses.retain(|(url, _)| file.fallback().as_ref() != Some(url));
    let leaders = statuses.into_iter().filter_map(|(url, status)| Some((url, status.ok()?)));
    let leader = leaders.filter(|(_, status)| status.has_quorum).max_by_key(|(_, one)| one.term);
    let (name, url) = match leader {
        Some((url, status)) => (status.name, url),
        // The cluster file may not list the leader.
        None => {
            let name = client.status().await?.leader;
            let member = client.members().await?.into_iter().find(|member| member.name == name);
            let no_leader = "the cluster has no leader, so it cannot be restored in place; see \
                             `quorate status`, then use `quorate recover` or `quorate init \
                             --from-snapshot`";
            (name, member.ok_or_else(|| CliError::local(no_leader))?.client_url)
        }
    };
    let tls = file.tls().map_err(|error| CliError::local(error.to_string()))?;
    let options = ClientOptions { timeout: RESTORE_TIMEOUT, tls, ..ClientOptions::default() };
    Ok((name, Client::new(vec![url], options)?))
}

fn render(response: &RestoreResponse) -> String {
    let mut rows = vec![Vec::from(["RESOURCE", "ACTION", "COUNT", "NAMES"].map(str::to_owned))];
    for one in &response.resources {
        let actions =
            [("create", &one.created), ("update", &one.updated), ("delete", &one.deleted)];
        for (action, names) in actions {
            let Some(names) = names else { continue };
            let more = if names.count > names.first.len() as u64 { ", ..." } else { "" };
            let shown = format!("{}{more}", names.first.join(", "));
            rows.push(vec![one.resource.clone(), action.into(), names.count.to_string(), shown]);
        }
    }
    table::render(&rows)
}
