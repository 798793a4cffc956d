//! The `backup` command: lists the masters' verified backups, makes new ones, and sends them
//! to and downloads them from S3.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use futures::future::join_all;
use quorate_client::v1;
use quorate_objects::time;
use serde_json::{Value, json};

use super::backup_destination::{Enable, disable};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::size::bytes;
use crate::output::{print, table};
use crate::s3;

/// How long one master may take to make, verify and upload a backup.
pub(super) const CREATE_TIMEOUT: Duration = Duration::from_secs(3 * 3_600);
/// Longer than a master waits for S3, so that its error arrives.
const S3_LIST_TIMEOUT: Duration = Duration::from_secs(25);

/// The subcommands of `quorate backup`.
#[derive(Subcommand, Debug)]
pub enum Backup {
    /// Upload the cluster's backups to S3, or change the destination or its key
    ///
    /// Tests the destination from every master, changes nothing if that fails, and uploads a first
    /// backup. Reads AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and optionally AWS_REGION,
    /// AWS_ENDPOINT_URL, AWS_ALLOW_HTTP and AWS_SESSION_TOKEN. Only the masters receive the key.
    Enable(Enable),
    /// Stop the uploads, and remove the S3 key from the cluster; the backups in S3 stay
    Disable,
    /// List the verified backups on every master and in S3, the oldest first
    List {
        /// Output format
        #[arg(long, short, value_parser = ["json"])]
        output: Option<String>,
    },
    /// Make and verify a backup on every master; with a destination, the leader uploads its own
    Now,
    /// Download a backup from S3; needs no cluster
    ///
    /// Reads AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and optionally AWS_REGION,
    /// AWS_ENDPOINT_URL and AWS_SESSION_TOKEN.
    Download {
        /// s3://BUCKET/PREFIX for the newest backup, or s3://BUCKET/PREFIX/NAME.snapshot
        url: String,
        /// File to write; must not exist
        file: PathBuf,
    },
}

impl Backup {
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Enable(command) => Box::pin(command.run(context)).await,
            Self::Disable => Box::pin(disable(context)).await,
            Self::List { output } => list(context, output.is_some()).await,
            Self::Now => now(context).await,
            Self::Download { url, file } => {
                print::line(&(context.hooks.download_backup)(url, file, s3::environment()).await?)
            }
        }
    }
}

/// Prints what the reachable masters have. Fails only if none of them answers.
async fn list(context: &Context, as_json: bool) -> Result<()> {
    let client = context.client()?;
    let masters = client.members().await?;
    let list_on = async |master: &v1::Member, include_uploaded: bool| {
        let least = if include_uploaded { S3_LIST_TIMEOUT } else { Duration::ZERO };
        client.of_member(master, context.timeout().max(least))?.list_backups(include_uploaded).await
    };
    let answers = join_all(masters.iter().map(|master| list_on(master, false))).await;
    let (mut backups, mut problems, mut listed_urls) = (Vec::new(), Vec::new(), Vec::new());
    let none_answered = answers.iter().all(|answer| answer.is_err());
    for (master, answer) in masters.iter().zip(answers) {
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => {
                problems.push(format!(
                    "cannot list the backups of {}: {}",
                    master.name,
                    error.brief()
                ));
                continue;
            }
        };
        backups.extend(answer.local);
        if answer.url.is_empty() || listed_urls.contains(&answer.url) {
            continue;
        }
        listed_urls.push(answer.url);
        match list_on(master, true).await {
            Ok(answer) if answer.s3_error.is_empty() => backups.extend(answer.uploaded),
            Ok(answer) => problems.push(answer.s3_error),
            Err(error) => {
                problems.push(format!("cannot list the backups in S3: {}", error.brief()))
            }
        }
    }
    if none_answered {
        return Err(CliError::local(problems.join("\n  ")));
    }
    for problem in problems {
        eprintln!("Warning: {problem}");
    }
    backups.sort_by_key(|backup| (backup.created, backup.revision));
    if as_json {
        return print::line(&format!("{:#}", backups.iter().map(to_json).collect::<Value>()));
    }
    if backups.is_empty() {
        eprintln!("No backups found. `quorate backup now` makes one.");
        return Ok(());
    }
    print::text(&render(&backups, time::timestamp().as_second()))
}

/// One master at a time, because a backup reads the whole state.
async fn now(context: &Context) -> Result<()> {
    let (client, mut problems) = (context.client()?, Vec::new());
    let (mut any_has_url, mut leader_without_url) = (false, None);
    let (masters, mut made, mut uploaded) = (client.members().await?, 0, false);
    let total = masters.len();
    for master in masters {
        let name = &master.name;
        let create = async {
            // The long timeout is for the work, not for a master that is unreachable.
            let status = client.of_member(&master, context.timeout())?.status().await?;
            let created = client.of_member(&master, CREATE_TIMEOUT)?.create_backup().await;
            created.map(|created| (status, created))
        };
        let (status, created) = match Box::pin(create).await {
            Ok(answers) => answers,
            Err(error) => {
                let remedy = super::members::standby_remedy(&master);
                problems.push(format!("{name} made none: {}{remedy}", error.brief()));
                continue;
            }
        };
        if status.last_uploaded_backup.is_some() {
            any_has_url = true;
        } else if status.role == "leader" {
            leader_without_url = Some(name.clone());
        }
        made += 1;
        uploaded |= !created.uploaded_url.is_empty();
        let backup = created.backup.unwrap_or_default();
        let (revision, size) = (backup.revision, bytes(backup.bytes));
        print::line(&format!("{name}: revision {revision}, {size}, in {}", backup.location))?;
        if !created.uploaded_url.is_empty() {
            print::line(&format!("{name}: uploaded to {}", created.uploaded_url))?;
        }
        if !created.s3_error.is_empty() {
            problems.push(format!("{name} cannot upload its backups: {}", created.s3_error));
        }
    }
    if let Some(name) = leader_without_url.filter(|_| any_has_url) {
        problems.push(format!(
            "nothing was uploaded: give the leader, {name}, the --backup-url of the other masters"
        ));
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(CliError::local(format!("{}\n  {}", summary(made, total, uploaded), problems.join("\n  "))))
}

/// What a run with problems has achieved.
fn summary(made: usize, total: usize, uploaded: bool) -> String {
    if made == 0 {
        return "no master made a backup:".to_owned();
    }
    let upload = if uploaded { ", and one was uploaded" } else { "" };
    format!(
        "{made} of {total} masters made a backup{upload}. Each is complete, and can restore the \
         cluster. But:"
    )
}

fn to_json(backup: &v1::Backup) -> Value {
    json!({
        "master": backup.master, "created": backup.created, "revision": backup.revision,
        "bytes": backup.bytes, "reason": backup.reason, "location": backup.location,
    })
}

fn render(backups: &[v1::Backup], now: i64) -> String {
    let headings = ["MASTER", "AGE", "REVISION", "SIZE", "REASON", "LOCATION"];
    let rows = backups.iter().map(|it| {
        let (age, size) = (time::duration(now - it.created), bytes(it.bytes));
        table::row(&[&it.master, &age, &it.revision, &size, &it.reason, &it.location])
    });
    table::with_headings(&headings, rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_failure_says_what_was_made() {
        assert!(
            summary(2, 3, true).starts_with("2 of 3 masters made a backup, and one was uploaded")
        );
        assert!(!summary(3, 3, false).contains("uploaded"));
        assert!(summary(0, 3, false).starts_with("no master made a backup"));
    }
}
