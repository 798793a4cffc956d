//! `volume restore`: asks the leader to restore a PVC, and waits for it.

use std::time::Duration;

use clap::Args;
use quorate_client::{DeleteOptions, ListOptions, WriteOptions};
use quorate_objects::k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use quorate_objects::own::operation::{self as spec, Operation, Phase, Type, Work};
use quorate_objects::volume_backup::{self, Record, Stage, clear_restore, request_restore};
use quorate_objects::volume_protection::PINNED_PATH;
use quorate_objects::{Typed as _, duration, names, node, pod, storage, time, volume_access};
use serde_json::json;

use super::claim_name::parse_claim;
use super::request::{Claim, new_id};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::operation;
use crate::output::print;
use crate::terminal::require_consent;

type Request = volume_backup::Restore;

#[derive(Args, Debug)]
pub struct Restore {
    /// Name of the PVC
    #[arg(value_name = "PVC", value_parser = parse_claim)]
    claim: String,
    /// ID of the backup [default: the newest, unless the backups are of unrelated volumes]
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    backup: Option<String>,
    /// Use the backups of this PVC in the same namespace, which need not exist any longer
    #[arg(long, value_name = "PVC", value_parser = parse_claim)]
    from: Option<String>,
    /// Create the volume on this node [default: the node of the present volume]
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    node: Option<String>,
    /// For a PVC that is created: its size [default: 1Gi]
    #[arg(long, value_name = "QUANTITY")]
    size: Option<String>,
    /// For a PVC that is created: its StorageClass [default: the default class]
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    storage_class: Option<String>,
    /// Do not ask. This also confirms that an unreachable node with the PVC's pods is down
    #[arg(long, short)]
    yes: bool,
    /// Withdraw a pending restore, and let pods start on the PVC's present volume
    #[arg(long, conflicts_with_all = ["backup", "from", "node", "size", "storage_class"])]
    cancel: bool,
    /// Give the PVC back the volume that its last restore replaced. The restored one is kept
    #[arg(long, conflicts_with_all = ["backup", "from", "node", "size", "storage_class", "cancel", "timeout"])]
    undo: bool,
    /// How long to wait; the restore continues afterwards
    #[arg(long, default_value = "24h", value_name = "DURATION", value_parser = duration::parse)]
    timeout: Duration,
}

/// How a restore has ended.
enum Outcome {
    /// With the ID of the backup, if files changed while that was made.
    Restored(Option<String>),
    Failed(String),
    /// It has failed, and holds back the PVC's pods until it succeeds.
    Retried(String),
    Cancelled,
}

fn parse_id(text: &str) -> Result<String, String> {
    let is_id = (1..=64).contains(&text.len()) && text.chars().all(|c| c.is_ascii_hexdigit());
    let invalid = || "must be an ID that `quorate volume list PVC` shows".to_owned();
    is_id.then(|| text.to_ascii_lowercase()).ok_or_else(invalid)
}

fn parse_name(text: &str) -> Result<String, String> {
    names::dns1123_subdomain(text).map(|()| text.to_owned())
}

impl Restore {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        let claim = Claim { client: &client, namespace: context.namespace(), name: &self.claim };
        if self.cancel {
            Box::pin(withdraw(claim)).await?;
            return print::line(&format!("The restore of {} is cancelled", self.claim));
        }
        if self.undo {
            eprintln!("The pods of {} will restart on its previous volume.", self.claim);
            if !self.yes {
                require_consent("Undo the restore?", "undone").await?;
            }
            let undo = Work::UndoRestore { claim: self.claim.clone() };
            return operation::run(&client, claim.namespace, undo).await;
        }
        let mut request = Request {
            id: new_id(),
            backup: self.backup.clone(),
            from: self.from.clone(),
            node: self.node.clone(),
            ..Request::default()
        };
        let (found, operation) = match claim.get().await {
            Ok(found) => {
                Box::pin(self.confirm(claim, &found, &mut request)).await?;
                let operation = Box::pin(submit(claim, &found, &mut request)).await?;
                (Some(found), operation)
            }
            Err(error) if error.is_not_found() => {
                request.recovery = true;
                Box::pin(self.create(claim, &request)).await?;
                (None, None)
            }
            Err(error) => return Err(error),
        };
        let undo = format!("quorate volume restore -n {} {} --cancel", claim.namespace, claim.name);
        let (outcome, done) = tokio::select! {
            ended = Box::pin(self.wait(claim, &request, operation)) => ended?,
            _ = tokio::signal::ctrl_c() => {
                let text = format!("interrupted; the restore continues unless you run `{undo}`");
                return Err(CliError::local(text));
            }
        };
        let name = &self.claim;
        Err(CliError::local(match outcome {
            Outcome::Restored(changed) => return self.report(found.as_ref(), &done, changed),
            Outcome::Retried(error) if found.is_none() && is_missing_backup(&error) => {
                Box::pin(remove(claim, &done)).await?;
                format!("{error}\nDeleted the new PVC {name}.")
            }
            Outcome::Retried(error) => format!(
                "{error}\nThe leader keeps trying, and holds back the pods of {name}. To stop that, \
                 delete the PVC, or run `{undo}`."
            ),
            Outcome::Failed(error) => format!("{error}\n{name} is unchanged."),
            Outcome::Cancelled => "the restore was cancelled, or replaced by another".to_owned(),
        }))
    }

    /// Waits for the operation, or else for the request in the PVC. Also returns the PVC as it is then.
    async fn wait(
        &self,
        claim: Claim<'_>,
        request: &Request,
        operation: Option<Operation>,
    ) -> Result<(Outcome, PersistentVolumeClaim)> {
        if let Some(operation) = operation {
            let (status, done) =
                (claim.follow(&operation, self.timeout).await?, claim.get().await?);
            let outcome = match status.error {
                _ if status.phase == Phase::Cancelled => Outcome::Cancelled,
                Some(error) => Outcome::Failed(error),
                None => Outcome::Restored(claim.record(&done).await?.restored_changed),
            };
            return Ok((outcome, done));
        }
        let is_pending = |claim: &PersistentVolumeClaim| {
            Request::of(claim).is_ok_and(|pending| pending.is_some_and(|it| it.id == request.id))
        };
        let is_done = |claim: &PersistentVolumeClaim| {
            !is_pending(claim) || Record::copy_in(claim).restore_error.is_some()
        };
        let done = claim.wait(self.timeout, is_done).await?;
        let record = Record::copy_in(&done);
        let outcome = match record.restore_error {
            Some(error) if is_pending(&done) => Outcome::Retried(error),
            _ if record.restored.as_ref() != Some(&request.id) => Outcome::Cancelled,
            Some(error) => Outcome::Failed(error),
            None => Outcome::Restored(record.restored_changed),
        };
        Ok((outcome, done))
    }

    /// Creates the PVC with its hold and the request in one write, so that no pod starts on it while it is
    /// empty. An Operation would be a second write.
    async fn create(&self, claim: Claim<'_>, request: &Request) -> Result<()> {
        let size = self.size.as_deref().unwrap_or("1Gi");
        let mut new: PersistentVolumeClaim = serde_json::from_value(json!({
            "metadata": {"namespace": claim.namespace, "name": claim.name},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}},
        }))?;
        new.spec.get_or_insert_default().storage_class_name.clone_from(&self.storage_class);
        request_restore(&mut new.metadata, request);
        claim.client.create(&new.to_value()?, &WriteOptions::default()).await?;
        eprintln!("Created the PVC {}", claim.name);
        Ok(())
    }

    /// Completes the request for an existing PVC, and asks the user.
    async fn confirm(
        &self,
        claim: Claim<'_>,
        found: &PersistentVolumeClaim,
        request: &mut Request,
    ) -> Result<()> {
        if self.size.is_some() || self.storage_class.is_some() {
            let text = "--size and --storage-class apply only to a PVC that does not exist";
            return Err(CliError::local(text));
        }
        let record = claim.record(found).await?;
        let is_backing_up = record.job.as_ref().is_some_and(|job| job.stage == Stage::BackingUp);
        if is_backing_up && request.from.is_none() && request.backup.is_none() {
            // The backup in progress holds the very data that is to be replaced.
            let name = storage::volume_of(found).unwrap_or_default();
            let volume = Box::pin(claim.client.get_as("", name)).await.ok();
            let known = record.known(volume.as_ref());
            let newest = volume_backup::default_backup(&record.backups, known.as_ref());
            let newest = newest.map_err(|why| CliError::local(format!("{} {why}", claim.name)))?;
            // Without an ID, the leader explains why it refuses.
            request.backup = record.recreated_after.is_none().then(|| newest.id.clone());
        }
        let options =
            ListOptions { namespace: claim.namespace.to_owned(), ..ListOptions::default() };
        let mut pods = claim.client.list_as::<Pod>(&options).await?;
        pods.retain(|one| !pod::is_terminal(one) && volume_access::is_user(one, claim.name));
        request.lost_node = lost_node(claim, &pods).await;
        for line in consequences(claim.name, &record, request, &pods) {
            eprintln!("{line}");
        }
        if !self.yes {
            require_consent("Restore?", "restored").await?;
        }
        Ok(())
    }

    fn report(
        &self,
        before: Option<&PersistentVolumeClaim>,
        done: &PersistentVolumeClaim,
        changed: Option<String>,
    ) -> Result<()> {
        if let Some(path) = done.metadata.annotations.as_ref().and_then(|all| all.get(PINNED_PATH))
        {
            eprintln!("{path} gets the restored files when its service starts.");
        }
        if let Some(id) = changed {
            eprintln!("Warning: {}", volume_backup::Problem::RestoredChanged(id));
        }
        let kept = before.and_then(storage::volume_of).map(|volume| {
            format!("; its previous volume is kept as pv/{volume}, and --undo returns to it")
        });
        print::line(&format!("{} is restored{}", self.claim, kept.unwrap_or_default()))
    }
}

/// Asks the leader to restore an existing PVC, in place of any earlier restore. Returns the operation,
/// unless the request had to go into the PVC.
async fn submit(
    claim: Claim<'_>,
    found: &PersistentVolumeClaim,
    request: &mut Request,
) -> Result<Option<Operation>> {
    let check = |now: &PersistentVolumeClaim| match now.metadata.uid == found.metadata.uid {
        true => Ok(()),
        false => Err(CliError::local("the PVC was recreated; nothing was restored")),
    };
    let now = claim.get().await?;
    check(&now)?;
    let pending = Request::of(&now);
    if pending == Ok(None) {
        for earlier in unfinished(claim).await {
            // One that is committed finishes first.
            drop(operation::cancel(claim.client, &earlier).await);
        }
    }
    // Deploys wait for a PVC without a volume only if they see the request in it.
    if pending == Ok(None) && storage::volume_of(&now).is_some() {
        let Request { backup, from, node, lost_node, .. } = request.clone();
        let name = claim.name.to_owned();
        let spec = spec::Restore { claim: name, backup, from, node, lost_node, request: None };
        if let Some(operation) = claim.start(Work::RestoreVolume(spec)).await? {
            return Ok(Some(operation));
        }
    }
    request.recovery = matches!(pending, Ok(Some(pending)) if pending.recovery);
    let request = &*request;
    claim.modify(|now| check(now).map(|()| request_restore(&mut now.metadata, request))).await?;
    Ok(None)
}

/// Whether no retry can fix this error, because the user must name another backup.
fn is_missing_backup(error: &str) -> bool {
    error.contains(" has no backup") || error.contains("--backup")
}

/// Deletes a PVC that this command has created.
async fn remove(claim: Claim<'_>, created: &PersistentVolumeClaim) -> Result<()> {
    let uid = created.metadata.uid.clone().unwrap_or_default();
    let options = DeleteOptions { uid, ..DeleteOptions::default() };
    let Claim { client, namespace, name } = claim;
    client.delete(PersistentVolumeClaim::kind(), namespace, name, &options).await?;
    Ok(())
}

/// The PVC's unfinished restores, as far as the user may list them.
async fn unfinished(claim: Claim<'_>) -> Vec<Operation> {
    let mut all = operation::unfinished(claim.client, claim.namespace).await.unwrap_or_default();
    all.retain(|it| it.is(Type::RestoreVolume) && it.spec.work.claims() == [claim.name]);
    all
}

/// Cancels a restore that was created as an Operation, or else removes the PVC's request.
async fn withdraw(claim: Claim<'_>) -> Result<()> {
    if Request::of(&claim.get().await?) == Ok(None)
        && let Some(found) = unfinished(claim).await.pop()
    {
        return operation::cancel(claim.client, &found).await;
    }
    claim.modify(cancel).await
}

fn cancel(claim: &mut PersistentVolumeClaim) -> Result<()> {
    if Request::of(claim) == Ok(None) {
        return Err(CliError::local("the PVC has no pending restore"));
    }
    if Record::copy_in(claim).job.is_some_and(|job| job.stage == Stage::Swapping) {
        return Err(CliError::local("too late: the PVC is being bound to the restored volume"));
    }
    clear_restore(&mut claim.metadata);
    Ok(())
}

/// A node of these pods that is known not to be ready.
async fn lost_node(claim: Claim<'_>, pods: &[Pod]) -> Option<String> {
    for name in pods.iter().filter_map(pod::node_name) {
        let found = Box::pin(claim.client.get_as::<Node>("", name)).await;
        if found.is_ok_and(|found| !node::is_ready(&found)) {
            return Some(name.to_owned());
        }
    }
    None
}

fn consequences(name: &str, record: &Record, request: &Request, pods: &[Pod]) -> Vec<String> {
    let newest = record.backups.first().filter(|_| request.from.is_none());
    let backup = match (&request.backup, newest) {
        (Some(id), _) => format!("the backup {id}"),
        (None, Some(known)) => {
            format!("the newest backup (last seen: {})", time::format(known.time.0))
        }
        (None, None) => "the newest backup".to_owned(),
    };
    let source = request.from.as_deref().unwrap_or(name);
    let mut lines = vec![format!(
        "The content of {name} will be replaced with {backup} of {source}. Its present volume is kept."
    )];
    let is_wanted = |one: &&volume_backup::Backup| {
        request.from.is_none() && request.backup.as_ref().is_none_or(|id| one.id.starts_with(id))
    };
    if record.backups.iter().find(is_wanted).is_some_and(|one| one.changed == Some(true))
        && !record.has_restore_hook
    {
        let text = "Files changed while that backup was made, so a database in it may be corrupt.";
        lines.push(text.to_owned());
    }
    for one in pods {
        let fate = match pod::controller_of(&one.metadata) {
            Some(_) => "replaced",
            None => "deleted, and has no controller to replace it",
        };
        let name = one.metadata.name.as_deref().unwrap_or_default();
        lines.push(format!("Pod {name} will be {fate}."));
    }
    lines.extend(request.lost_node.iter().map(|node| {
        format!("Node {node} is not ready. Make sure that it is down, or its pods will run twice.")
    }));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_backup_is_missing_backup() {
        assert!(is_missing_backup("on node n1: /backups/shop/dta has no backups"));
        assert!(is_missing_backup("on node n1: /backups/shop/data has no backup deadbeef"));
        assert!(!is_missing_backup("node n1 is not ready"));
    }
}
