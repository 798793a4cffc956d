//! The `encryption` commands: show the state of encryption at rest, enable it, and rotate its key.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use quorate_client::Client;
use quorate_objects::own::operation::{CLUSTER_NAMESPACE, Work};
use quorate_proto::v1::EncryptionStatusResponse;

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::operation;
use crate::output::{print, table};

/// How long a master may take to report. It runs its key command, and may read every Secret.
const STATUS_TIMEOUT: Duration = Duration::from_secs(40);

/// The subcommands of `quorate encryption`.
#[derive(Subcommand, Debug)]
pub enum Encryption {
    /// Show the active key, how many values each key encrypts, and the keys of each master
    Status,
    /// Encrypt all Secrets, and erase their plaintext from the masters' disks. Also finishes an
    /// interrupted `enable` or `rotate`
    Enable,
    /// Encrypt all Secrets with a new key. Old keys are kept, for old backups
    Rotate,
}

impl Encryption {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        let change = |work| operation::run(&client, CLUSTER_NAMESPACE, work);
        match self {
            Self::Status => Box::pin(status(&client)).await,
            Self::Enable => change(Work::EnableEncryption).await,
            Self::Rotate => change(Work::RotateEncryptionKey).await,
        }
    }
}

/// Shows the masters that answer, and fails if anything is wrong with any master.
async fn status(client: &Client) -> Result<()> {
    let mut members = client.members().await?;
    // The first one counts the values.
    members.sort_by_key(|member| member.leader);
    let (mut masters, mut problems) = (Vec::new(), Vec::new());
    for member in members {
        let (name, counts) = (member.name.clone(), masters.is_empty());
        let ask =
            async { client.of_member(&member, STATUS_TIMEOUT)?.encryption_status(counts).await };
        match ask.await {
            Ok(status) => {
                if !status.source_error.is_empty() {
                    problems.push(format!("{name}: {}", status.source_error));
                }
                masters.push((member.name, status));
            }
            Err(error) => {
                let remedy = super::members::standby_remedy(&member);
                problems.push(format!("{name}: {}{remedy}", error.brief()));
            }
        }
    }
    show(&masters)?;
    if problems.is_empty() { Ok(()) } else { Err(CliError::local(problems.join("\n  "))) }
}

/// Takes the names and the answers of the masters.
fn show(masters: &[(String, EncryptionStatusResponse)]) -> Result<()> {
    let Some((_, status)) = masters.first() else { return Ok(()) };
    let id = &status.active_key;
    print::line(&match (id.is_empty(), is_finished(status)) {
        (true, _) => "Encryption: disabled; `quorate encryption enable` turns it on".to_owned(),
        (false, true) => format!("Encryption: enabled with key {id}"),
        (false, false) => {
            format!("Encryption: unfinished with key {id}; run `quorate encryption enable`")
        }
    })?;
    for (key, count) in status.values.iter().collect::<BTreeSet<_>>() {
        let form = if key.is_empty() { "in plaintext".into() } else { format!("with key {key}") };
        print::line(&format!("Values {form}: {count}"))?;
    }
    let mut rows = vec![["MASTER", "KEYS", "SOURCE"].map(str::to_owned).to_vec()];
    for (name, status) in masters {
        let source = if status.key_command { "command" } else { status.key_file.as_str() };
        let cells = [name.clone(), status.key_ids.join(","), source.to_owned()];
        rows.push(cells.map(|cell| if cell.is_empty() { "<none>".into() } else { cell }).to_vec());
    }
    print::text(&format!("\n{}", table::render(&rows)))
}

fn is_finished(status: &EncryptionStatusResponse) -> bool {
    status.complete && status.values.keys().all(|key| *key == status.active_key)
}
