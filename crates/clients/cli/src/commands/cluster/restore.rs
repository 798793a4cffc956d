//! The `restore` command: rolls the running cluster, or a part of it, back to a snapshot.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_client::Client;
use quorate_client::v1::{Member, RestoreObject, RestoreResponse, RestoreSelection};

use crate::context::Context;
use crate::error::{CliError, Result, ServerOnly};
use crate::local::file::failed;
use crate::output::{print, table};
use crate::resource::{self, Target};
use crate::terminal;

/// Limit on the upload, the safety backup and the restore together.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Arguments of `quorate restore`.
#[derive(Args, Debug)]
pub struct Restore {
    /// Snapshot or backup file to roll back to
    file: PathBuf,
    /// Restore only these objects, with what they own
    #[arg(value_name = "KIND/NAME")]
    objects: Vec<String>,
    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation on a terminal
    #[arg(long, short = 'y')]
    yes: bool,
}

impl Restore {
    pub async fn run(self, context: &Context) -> Result<()> {
        let (selection, what) = Box::pin(self.selection(context)).await?;
        self.check_file(context).await?;
        let (leader, client) = Box::pin(connect_to_leader(context)).await?;
        if selection.is_some() {
            eprintln!("Only {what} will be restored; the rest of the cluster stays as it is.");
        }
        let preview = Box::pin(self.send(&client, selection.as_ref(), true)).await?;
        // Another cluster's snapshot is worth the question even through `2>&1 | tee`.
        let is_seen = io::stderr().is_terminal() || preview.other_cluster == Some(true);
        let asks = !self.yes && io::stdin().is_terminal() && is_seen;
        let shows_preview = self.dry_run || asks;
        if shows_preview {
            print_changes(&preview)?;
        }
        preview.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        if self.dry_run {
            return print::line("dry run: nothing was changed");
        }
        if asks && preview.resources.is_empty() {
            return Ok(());
        }
        if asks {
            confirm(&what, preview.other_cluster == Some(true)).await?;
        }
        let done = Box::pin(self.send(&client, selection.as_ref(), false)).await?;
        if !shows_preview || done.resources != preview.resources {
            print_changes(&done)?;
        }
        let new = done.warnings.iter().filter(|warning| !preview.warnings.contains(warning));
        new.for_each(|warning| eprintln!("Warning: {warning}"));
        let RestoreResponse { snapshot_revision, revision, safety_backup, .. } = done;
        let part = if selection.is_some() { format!("{what} from ") } else { String::new() };
        print::line(&format!(
            "restored {part}the snapshot of revision {snapshot_revision} as revision {revision}\n\
             the previous state is in {safety_backup} on {leader}"
        ))
    }

    /// Fails early. The leader verifies the file too, but sees an unreadable one as empty.
    async fn check_file(&self, context: &Context) -> Result<()> {
        match (context.hooks.verify_snapshot)(self.file.clone(), None).await {
            Ok(_) => Ok(()),
            Err(error) if error.is::<ServerOnly>() => File::open(&self.file)
                .and_then(|file| BufReader::new(file).fill_buf().map(|_| ()))
                .map_err(|error| failed("read", &self.file, &error)),
            Err(error) => Err(error.into()),
        }
    }

    /// What to restore, `None` for everything, and its description. Only the command line selects
    /// a namespace: no default narrows a restore.
    async fn selection(&self, context: &Context) -> Result<(Option<RestoreSelection>, String)> {
        if context.empty_namespace {
            return Err(CliError::local(
                "--namespace is empty; name a namespace, or omit the flag to restore the whole cluster",
            ));
        }
        if self.objects.is_empty() {
            let Some(namespace) = context.globals.namespace.clone() else {
                return Ok((None, "the whole cluster".to_owned()));
            };
            let what = format!("namespace {namespace}");
            return Ok((Some(RestoreSelection { namespace, objects: Vec::new() }), what));
        }
        let (mut selection, mut names) = (RestoreSelection::default(), Vec::new());
        for Target { kind, name } in resource::resolve(&context.client()?, &self.objects).await? {
            let name = name.ok_or_else(|| {
                CliError::local(format!("name the object to restore, as {}/NAME", kind.singular))
            })?;
            names.push(resource::reference(kind, name));
            let namespace = context.namespace_for(kind).to_owned();
            let object = RestoreObject { resource: kind.resource(), namespace, name: name.into() };
            selection.objects.push(object);
        }
        let mut what = names.join(", ");
        if selection.objects.iter().any(|object| !object.namespace.is_empty()) {
            what = format!("{what} in namespace {}", context.namespace());
        }
        Ok((Some(selection), what))
    }

    async fn send(
        &self,
        client: &Client,
        selection: Option<&RestoreSelection>,
        dry_run: bool,
    ) -> Result<RestoreResponse> {
        Ok(match selection.cloned() {
            Some(part) => Box::pin(client.restore_selected(&self.file, part, dry_run)).await?,
            None => Box::pin(client.restore(&self.file, dry_run)).await?,
        })
    }
}

fn print_changes(response: &RestoreResponse) -> Result<()> {
    if response.resources.is_empty() {
        return print::line("the cluster already matches the snapshot");
    }
    print::line(render(response).trim_end())
}

/// Asks on the terminal, and fails unless the answer is yes.
async fn confirm(what: &str, other_cluster: bool) -> Result<()> {
    let origin = if other_cluster { "a snapshot of ANOTHER CLUSTER" } else { "this snapshot" };
    if terminal::confirm(&format!("Roll {what} back to {origin}?")).await {
        return Ok(());
    }
    Err(CliError::local("not confirmed; nothing was restored"))
}

/// The leader's name, and a client of only that master.
async fn connect_to_leader(context: &Context) -> Result<(String, Client)> {
    let (file, client) = (context.cluster()?, context.supported_client().await?);
    let mut statuses = client.statuses().await;
    // The load balancer may send the next connection to another master.
    statuses.retain(|(url, _)| file.fallback().as_ref() != Some(url));
    let leaders = statuses.into_iter().filter_map(|(url, status)| Some((url, status.ok()?)));
    let leader = leaders.filter(|(_, status)| status.has_quorum).max_by_key(|(_, one)| one.term);
    let leader = match leader {
        Some((client_url, status)) => Member { name: status.name, client_url, ..Member::default() },
        // The cluster file may not list the leader.
        None => {
            let name = client.status().await?.leader;
            let member = client.members().await?.into_iter().find(|member| member.name == name);
            let no_leader = "the cluster has no leader, so it cannot be restored in place; see \
                             `quorate status`, then use `quorate recover` or `quorate init \
                             --from-snapshot`";
            member.ok_or_else(|| CliError::local(no_leader))?
        }
    };
    let client = client.of_member(&leader, RESTORE_TIMEOUT)?;
    Ok((leader.name, client))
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
