//! The steps that enable encryption at rest, or rotate its key.

use std::time::Duration;

use quorate_client::Client;
use quorate_controllers::operations::{Run, Step, StepError, StepResult};
use quorate_encryption::Keys;
use quorate_objects::own::operation::Type;
use quorate_proto::v1::{self, EncryptionStatusResponse};

use super::{Masters, retry, retry_on};

/// How long a master may take to report. It runs its key command, and may read every Secret.
const STATUS_TIMEOUT: Duration = Duration::from_secs(40);
/// How long one step may take. It may rewrite a master's whole state.
const STEP_TIMEOUT: Duration = Duration::from_secs(1_800);

pub(super) fn steps(masters: &Masters) -> Vec<Step> {
    vec![
        // A key that is not active has no effect, and no key is ever removed from a file.
        masters.step("InstallKey", install),
        masters.step("Activate", activate).commits(),
        masters.step("Rewrite", rewrite),
        masters.step("Erase", erase),
    ]
}

/// A master that has answered.
struct Master {
    member: v1::Member,
    /// Of this master alone, with [`STEP_TIMEOUT`].
    client: Client,
    status: EncryptionStatusResponse,
}

/// Which key an operation works with.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Done,
    /// Finish the activation of the active key.
    Resume,
    /// Activate this key, which every master has.
    Activate(String),
    /// Generate a key, add it to every master's file, and activate it.
    Generate,
}

/// All masters, with the leader last. With `count_values`, the first one has counted the values.
async fn survey(all: &Client, count_values: bool) -> StepResult<Vec<Master>> {
    let mut members = Box::pin(all.members()).await.map_err(retry)?;
    members.sort_by_key(|member| member.leader);
    let mut masters = Vec::new();
    for member in members {
        let failed = |why: &str| {
            StepError::Retry(format!(
                "{}: {why}\n  every master must answer; remove one that is gone for good with \
                 `quorate members remove`",
                member.name
            ))
        };
        let counts = count_values && masters.is_empty();
        let status =
            async { all.of_member(&member, STATUS_TIMEOUT)?.encryption_status(counts).await };
        let status = Box::pin(status).await.map_err(|error| failed(error.brief()))?;
        if !status.source_error.is_empty() {
            return Err(failed(&status.source_error));
        }
        let client = all.of_member(&member, STEP_TIMEOUT).map_err(retry)?;
        masters.push(Master { member, client, status });
    }
    Ok(masters)
}

fn leader(masters: &[Master]) -> StepResult<&Master> {
    masters.last().ok_or(StepError::retry("the cluster lists no masters"))
}

fn member_ids(masters: &[Master]) -> Vec<u64> {
    masters.iter().map(|master| master.member.id).collect()
}

fn is_finished(status: &EncryptionStatusResponse) -> bool {
    status.complete && status.values.keys().all(|key| *key == status.active_key)
}

/// Decides from the masters' names and statuses. The first status has the counts.
fn plan(masters: &[(&str, &EncryptionStatusResponse)], type_: Type) -> StepResult<Plan> {
    let (_, cluster) = masters.first().ok_or(StepError::retry("the cluster lists no masters"))?;
    let enabled = !cluster.active_key.is_empty();
    match (enabled, type_) {
        (true, _) if !is_finished(cluster) => return Ok(Plan::Resume),
        (true, Type::EnableEncryption) => return Ok(Plan::Done),
        (false, Type::RotateEncryptionKey) => {
            return Err(StepError::failed(
                "encryption is not enabled: run `quorate encryption enable`",
            ));
        }
        _ => {}
    }
    if let Some((name, _)) = masters.iter().find(|(_, s)| !s.key_command && s.key_file.is_empty()) {
        return Err(StepError::Failed(format!(
            "master {name} has no place for keys: restart it with --encryption-key-file or \
             --encryption-key-command"
        )));
    }
    let lacking = |id: &String| masters.iter().find(|(_, status)| !status.key_ids.contains(id));
    let Some((name, status)) = masters.iter().find(|(_, status)| status.key_command) else {
        // A key that the operator supplied. Rotation never returns to a key in the file.
        let supplied = cluster.key_ids.iter().find(|id| !enabled && lacking(id).is_none());
        return Ok(supplied.cloned().map_or(Plan::Generate, Plan::Activate));
    };
    let Some(new) = status.key_ids.first().filter(|id| **id != cluster.active_key) else {
        return Err(StepError::Failed(format!(
            "the key command of master {name} prints the active key first: make it print a new key \
             (`head -c 32 /dev/urandom | base64`) before the old ones, on every master"
        )));
    };
    match lacking(new) {
        Some((other, _)) => Err(StepError::Failed(format!(
            "master {other} lacks key {new}, which the key command of {name} prints first: give \
             every master the same keys"
        ))),
        None => Ok(Plan::Activate(new.clone())),
    }
}

async fn install(run: Run, all: Client) -> StepResult {
    let masters = survey(&all, true).await?;
    let statuses: Vec<_> = masters.iter().map(|m| (m.member.name.as_str(), &m.status)).collect();
    let type_ = run.work().type_().unwrap_or(Type::EnableEncryption);
    let previous = leader(&masters)?.status.active_key.clone();
    let next = match plan(&statuses, type_)? {
        Plan::Done => {
            run.report(format!("already enabled with key {previous}"));
            return Err(StepError::NothingToDo);
        }
        Plan::Resume if type_ == Type::EnableEncryption => previous.clone(),
        Plan::Resume => {
            run.note(
                "This finishes an interrupted run. For yet another key, run the command again.",
            );
            previous.clone()
        }
        Plan::Activate(id) => id,
        Plan::Generate => {
            let text = Keys::generate().map_err(StepError::failed)?;
            let id = Keys::from_text(&text).map_err(StepError::failed)?.ids().concat();
            for Master { member, client, status } in &masters {
                // A retry would add yet another key to the other masters' files.
                let installed = Box::pin(client.install_encryption_key(text.clone())).await;
                installed.map_err(|error| StepError::failed(retry_on(&member.name, error)))?;
                run.report(format!("{}: added key {id} to {}", member.name, status.key_file));
            }
            id
        }
    };
    run.set(|status| (status.previous, status.next) = (Some(previous), Some(next)));
    Ok(())
}

async fn activate(run: Run, all: Client) -> StepResult {
    let (masters, status) = (survey(&all, false).await?, run.status());
    let (id, leader) = (status.next.unwrap_or_default(), leader(&masters)?);
    let active = leader.status.active_key.clone();
    let is_everywhere = masters.iter().all(|master| master.status.key_ids.contains(&id));
    if active != id && !(is_everywhere && status.previous.as_ref() == Some(&active)) {
        return Err(changed());
    }
    let request = v1::ActivateEncryptionKeyRequest {
        key_id: id.clone(),
        previous_key_id: active,
        member_ids: member_ids(&masters),
    };
    Box::pin(leader.client.activate_encryption_key(request)).await.map_err(retry)?;
    run.report(format!("key {id} is active"));
    // Before the long steps: from here on the cluster needs the key, whether or not they succeed.
    run.note(what_to_keep(leader, &id));
    Ok(())
}

fn changed() -> StepError {
    StepError::Aborted(
        "the masters or their keys have changed meanwhile; see `quorate encryption status`".into(),
    )
}

/// The masters, and the operation's key, which must still be the active one.
async fn with_active_key(run: &Run, all: &Client) -> StepResult<(Vec<Master>, String)> {
    let (masters, id) = (survey(all, false).await?, run.status().next.unwrap_or_default());
    if leader(&masters)?.status.active_key == id { Ok((masters, id)) } else { Err(changed()) }
}

async fn rewrite(run: Run, all: Client) -> StepResult {
    let (masters, id) = with_active_key(&run, &all).await?;
    let rewritten = Box::pin(leader(&masters)?.client.reencrypt(id)).await.map_err(retry)?;
    run.report(format!("values rewritten: {rewritten}"));
    Ok(())
}

async fn erase(run: Run, all: Client) -> StepResult {
    let (masters, id) = with_active_key(&run, &all).await?;
    for Master { member, client, .. } in &masters {
        Box::pin(client.erase_compacted()).await.map_err(|error| retry_on(&member.name, error))?;
        run.report(format!("{}: erased the old values from disk", member.name));
    }
    let request =
        v1::CompleteEncryptionRequest { key_id: id.clone(), member_ids: member_ids(&masters) };
    Box::pin(leader(&masters)?.client.complete_encryption(request)).await.map_err(retry)?;
    run.report(format!("all Secrets are encrypted with key {id}"));
    Ok(())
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

#[cfg(test)]
#[path = "encryption_test.rs"]
mod tests;
