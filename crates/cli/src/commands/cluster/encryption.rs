//! The `encryption` commands: show the state of encryption at rest, enable it, and rotate its key.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::{Client, ClientError, ClientOptions, Code};
use quorate_encryption::Keys;
use quorate_proto::v1::{self, EncryptionStatusResponse};

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::{print, table};

/// How long a master may take to report. It runs its key command, and may read every Secret.
const STATUS_TIMEOUT: Duration = Duration::from_secs(40);
/// How long one step may take. It may rewrite a master's whole state.
const STEP_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Arguments of `quorate encryption`.
#[derive(Args, Debug)]
pub struct Encryption {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// Show the active key, how many values each key encrypts, and the keys of each master
    Status,
    /// Encrypt all Secrets, and erase their plaintext from the masters' disks. Also finishes an
    /// interrupted `enable` or `rotate`
    Enable,
    /// Encrypt all Secrets with a new key. Old keys are kept, for old backups
    Rotate,
}

/// A master that has answered.
struct Master {
    member: v1::Member,
    /// Of this master alone, with [`STEP_TIMEOUT`].
    client: Client,
    status: EncryptionStatusResponse,
}

/// Which key a command works with.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    /// There is nothing to do.
    Done,
    /// Finish the activation of the active key.
    Resume,
    /// Activate this key, which every master has.
    Activate(String),
    /// Generate a key, add it to every master's file, and activate it.
    Generate,
}

impl Encryption {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let (masters, problems) = Box::pin(survey(context)).await?;
        if self.action == Action::Status {
            show(&masters)?;
        }
        if !problems.is_empty() {
            let mut message = problems.join("\n  ");
            if self.action != Action::Status {
                message.push_str("\n  nothing was changed: every master must answer");
            }
            return Err(CliError::local(message));
        }
        if self.action != Action::Status {
            Box::pin(change(&masters, self.action)).await?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// The masters that answer, with the leader last, and what is wrong with any master. The first one
/// has counted the values.
async fn survey(context: &Context) -> Result<(Vec<Master>, Vec<String>)> {
    let mut members = context.client()?.members().await?;
    members.sort_by_key(|member| member.leader);
    let tls = context.cluster()?.tls().map_err(|error| CliError::local(error.to_string()))?;
    let (mut masters, mut problems) = (Vec::<Master>::new(), Vec::new());
    for member in members {
        let client = |timeout| {
            let (attempt_timeout, tls) = (timeout, tls.clone());
            let options =
                ClientOptions { timeout, attempt_timeout, tls, ..ClientOptions::default() };
            Client::new(vec![member.client_url.clone()], options)
        };
        let count_values = masters.is_empty();
        let ask = async {
            let status = client(STATUS_TIMEOUT)?.encryption_status(count_values).await?;
            Ok::<_, ClientError>((client(STEP_TIMEOUT)?, status))
        };
        let answer = ask.await;
        let name = member.name.clone();
        match answer {
            Ok((client, status)) => {
                if !status.source_error.is_empty() {
                    problems.push(format!("{name}: {}", status.source_error));
                }
                masters.push(Master { member, client, status });
            }
            Err(error) if error.code == Code::Unimplemented => problems.push(format!(
                "{name} runs an older release: upgrade it, then run `quorate upgrade finalize`"
            )),
            Err(error) => problems.push(format!("{name}: {}", error.message)),
        }
    }
    Ok((masters, problems))
}

fn show(masters: &[Master]) -> Result<()> {
    let Some(Master { status, .. }) = masters.first() else { return Ok(()) };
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
    for Master { member, status, .. } in masters {
        let source = if status.key_command { "command" } else { status.key_file.as_str() };
        let cells = [member.name.clone(), status.key_ids.join(","), source.to_owned()];
        rows.push(cells.map(|cell| if cell.is_empty() { "<none>".into() } else { cell }).to_vec());
    }
    print::text(&format!("\n{}", table::render(&rows)))
}

fn is_finished(status: &EncryptionStatusResponse) -> bool {
    status.complete && status.values.keys().all(|key| *key == status.active_key)
}

/// Decides from the masters' names and statuses. The first status has the counts.
fn plan(masters: &[(&str, &EncryptionStatusResponse)], action: Action) -> Result<Plan, String> {
    let (_, cluster) = masters.first().ok_or("the cluster lists no masters")?;
    let enabled = !cluster.active_key.is_empty();
    match (enabled, action) {
        (true, _) if !is_finished(cluster) => return Ok(Plan::Resume),
        (true, Action::Enable) => return Ok(Plan::Done),
        (false, Action::Rotate) => {
            return Err("encryption is not enabled: run `quorate encryption enable`".to_owned());
        }
        _ => {}
    }
    if let Some((name, _)) = masters.iter().find(|(_, s)| !s.key_command && s.key_file.is_empty()) {
        return Err(format!(
            "master {name} has no place for keys: restart it with --encryption-key-file or \
             --encryption-key-command"
        ));
    }
    let lacking = |id: &String| masters.iter().find(|(_, status)| !status.key_ids.contains(id));
    let Some((name, status)) = masters.iter().find(|(_, status)| status.key_command) else {
        // A key that the operator supplied. Rotation never returns to a key in the file.
        let supplied = cluster.key_ids.iter().find(|id| !enabled && lacking(id).is_none());
        return Ok(supplied.cloned().map_or(Plan::Generate, Plan::Activate));
    };
    let Some(new) = status.key_ids.first().filter(|id| **id != cluster.active_key) else {
        return Err(format!(
            "the key command of master {name} prints the active key first: make it print a new key \
             (`head -c 32 /dev/urandom | base64`) before the old ones, on every master"
        ));
    };
    match lacking(new) {
        Some((other, _)) => Err(format!(
            "master {other} lacks key {new}, which the key command of {name} prints first: give \
             every master the same keys"
        )),
        None => Ok(Plan::Activate(new.clone())),
    }
}

async fn change(masters: &[Master], action: Action) -> Result<()> {
    let statuses: Vec<_> = masters.iter().map(|m| (m.member.name.as_str(), &m.status)).collect();
    let plan = plan(&statuses, action).map_err(CliError::local)?;
    let Some(leader) = masters.last() else { return Ok(()) };
    let previous = leader.status.active_key.clone();
    let id = match &plan {
        Plan::Done => return print::line(&format!("already enabled with key {previous}")),
        Plan::Resume => previous.clone(),
        Plan::Activate(id) => id.clone(),
        Plan::Generate => install_new_key(masters).await?,
    };
    let member_ids: Vec<u64> = masters.iter().map(|master| master.member.id).collect();
    let request = v1::ActivateEncryptionKeyRequest {
        key_id: id.clone(),
        previous_key_id: previous,
        member_ids: member_ids.clone(),
    };
    leader.client.activate_encryption_key(request).await.map_err(|error| leader.failed(error))?;
    print::line(&format!("key {id} is active"))?;
    // Before the long steps: from here on the cluster needs the key, whether or not they succeed.
    eprintln!("{}", what_to_keep(leader, &id));
    finish(masters, leader, &id, member_ids).await.map_err(|error| {
        CliError::local(format!("{error}\n  run `quorate encryption enable` to finish"))
    })?;
    if plan == Plan::Resume && action == Action::Rotate {
        eprintln!("This finished an interrupted run. For yet another key, run the command again.");
    }
    print::line(&format!("all Secrets are encrypted with key {id}"))
}

/// Returns the key's ID.
async fn install_new_key(masters: &[Master]) -> Result<String> {
    let failed = |error: quorate_encryption::EncryptionError| CliError::local(error.to_string());
    let text = Keys::generate().map_err(failed)?;
    let id = Keys::from_text(&text).map_err(failed)?.ids().concat();
    for master in masters {
        master.client.install_encryption_key(text.clone()).await.map_err(|e| master.failed(e))?;
        print::line(&format!(
            "{}: added key {id} to {}",
            master.member.name, master.status.key_file
        ))?;
    }
    Ok(id)
}

async fn finish(masters: &[Master], leader: &Master, id: &str, member_ids: Vec<u64>) -> Result<()> {
    let rewritten = leader.client.reencrypt(id.to_owned()).await.map_err(|e| leader.failed(e))?;
    print::line(&format!("values rewritten: {rewritten}"))?;
    for master in masters {
        master.client.erase_compacted().await.map_err(|error| master.failed(error))?;
        print::line(&format!("{}: erased the old values from disk", master.member.name))?;
    }
    let request = v1::CompleteEncryptionRequest { key_id: id.to_owned(), member_ids };
    leader.client.complete_encryption(request).await.map_err(|error| leader.failed(error))
}

fn what_to_keep(Master { member, status, .. }: &Master, id: &str) -> String {
    let keep = if status.key_command {
        "Keep every key that --encryption-key-command prints.".to_owned()
    } else {
        format!(
            "Copy {} from master {} to a safe place, apart from your backups.",
            status.key_file, member.name
        )
    };
    format!(
        "{keep}\nWithout key {id}, no master starts and no new backup can be restored.\nEarlier \
         backups are unchanged: they remain readable with their old key, or by anyone if they were \
         not encrypted."
    )
}

impl Master {
    fn failed(&self, error: ClientError) -> CliError {
        CliError::local(format!("{}: {}", self.member.name, error.message))
    }
}

#[cfg(test)]
#[path = "encryption_test.rs"]
mod tests;
