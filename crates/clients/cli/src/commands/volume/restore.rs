//! `volume restore`: asks the leader to restore a PVC, and waits for it.

use std::time::Duration;

use clap::Args;
use quorate_client::{DeleteOptions, ListOptions, WriteOptions};
use quorate_objects::k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use quorate_objects::own::operation::Type;
use quorate_objects::volume_backup::{self, Record, Stage, clear_restore, request_restore};
use quorate_objects::volume_protection::PINNED_PATH;
use quorate_objects::{Typed as _, duration, names, node, pod, storage, time, volume_access};
use serde_json::json;

use super::claim_name::parse_claim;
use super::request::{Claim, check_masters, confirm, new_id, record};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::operation;
use crate::output::print;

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
                confirm("Undo the restore?", "undone").await?;
            }
            return operation::run(&client, claim.namespace, claim.spec(Type::UndoRestore)).await;
        }
        check_masters(&client).await?;
        let mut request = Request {
            id: new_id(),
            backup: self.backup.clone(),
            from: self.from.clone(),
            node: self.node.clone(),
            ..Request::default()
        };
        let mut is_new = false;
        let previous = match claim.get().await {
            Ok(found) => {
                Box::pin(self.replace(claim, &found, &mut request)).await?;
                storage::volume_of(&found).map(str::to_owned)
            }
            Err(error) if error.is_not_found() => {
                (request.recovery, is_new) = (true, true);
                Box::pin(self.create(claim, &request)).await?;
                None
            }
            Err(error) => return Err(error),
        };
        let is_pending = |claim: &PersistentVolumeClaim| matches!(Request::of(claim), Ok(Some(pending)) if pending.id == request.id);
        let is_done = |claim: &PersistentVolumeClaim| {
            !is_pending(claim) || record(claim).is_ok_and(|it| it.restore_error.is_some())
        };
        let undo = format!("quorate volume restore -n {} {} --cancel", claim.namespace, claim.name);
        let done = tokio::select! {
            done = Box::pin(claim.wait(self.timeout, is_done)) => done?,
            _ = tokio::signal::ctrl_c() => {
                let text = format!("interrupted; the restore continues unless you run `{undo}`");
                return Err(CliError::local(text));
            }
        };
        let record = record(&done)?;
        if let Some(error) = missing_backup(&record).filter(|_| is_new && is_pending(&done)) {
            Box::pin(remove(claim, &done)).await?;
            return Err(CliError::local(format!("{error}\nDeleted the new PVC {}.", claim.name)));
        }
        if let Some(path) = done.metadata.annotations.as_ref().and_then(|all| all.get(PINNED_PATH))
            && record.restore_error.is_none()
        {
            eprintln!("{path} gets the restored files when its service starts.");
        }
        self.report(
            &record,
            &request,
            is_pending(&done).then_some(undo.as_str()),
            previous.as_deref(),
        )
    }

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

    /// Asks the user, and then the leader, to replace the volume of an existing PVC.
    async fn replace(
        &self,
        claim: Claim<'_>,
        found: &PersistentVolumeClaim,
        request: &mut Request,
    ) -> Result<()> {
        if self.size.is_some() || self.storage_class.is_some() {
            let text = "--size and --storage-class apply only to a PVC that does not exist";
            return Err(CliError::local(text));
        }
        let record = record(found)?;
        let is_backing_up = record.job.as_ref().is_some_and(|job| job.stage == Stage::BackingUp);
        if is_backing_up && request.from.is_none() && request.backup.is_none() {
            // The backup in progress holds the very data that is to be replaced.
            let volume =
                Box::pin(claim.client.get_as("", storage::volume_of(found).unwrap_or_default()))
                    .await
                    .ok();
            let newest = volume_backup::default_backup(
                &record.backups,
                record.known(volume.as_ref()).as_ref(),
            );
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
            confirm("Restore?", "restored").await?;
        }
        request.recovery = matches!(Request::of(found), Ok(Some(pending)) if pending.recovery);
        let request = &*request;
        let asked = claim.modify(|current| {
            if current.metadata.uid != found.metadata.uid {
                return Err(CliError::local("the PVC was recreated; nothing was restored"));
            }
            Record { restore_error: None, ..self::record(current)? }.store(current);
            request_restore(&mut current.metadata, request);
            Ok(())
        });
        asked.await
    }

    /// `cancel` is the command that withdraws the request, if that is still pending.
    fn report(
        &self,
        record: &Record,
        request: &Request,
        cancel: Option<&str>,
        previous: Option<&str>,
    ) -> Result<()> {
        let name = &self.claim;
        let failure = match (&record.restore_error, cancel) {
            (Some(error), Some(cancel)) => format!(
                "{error}\nThe leader keeps trying, and holds back the pods of {name}. To stop that, \
                 delete the PVC, or run `{cancel}`."
            ),
            _ if record.restored.as_ref() != Some(&request.id) => {
                "the restore was cancelled, or replaced by another".to_owned()
            }
            (Some(error), None) => format!("{error}\n{name} is unchanged."),
            (None, _) => {
                if let Some(id) = record.restored_changed.clone() {
                    eprintln!("Warning: {}", volume_backup::Problem::RestoredChanged(id));
                }
                let kept = previous.map(|volume| {
                    format!(
                        "; its previous volume is kept as pv/{volume}, and --undo returns to it"
                    )
                });
                return print::line(&format!("{name} is restored{}", kept.unwrap_or_default()));
            }
        };
        Err(CliError::local(failure))
    }
}

/// The error of a restore that no retry can fix, because the user must name another backup.
fn missing_backup(record: &Record) -> Option<&str> {
    record
        .restore_error
        .as_deref()
        .filter(|error| error.contains(" has no backup") || error.contains("--backup"))
}

/// Deletes a PVC that this command has created.
async fn remove(claim: Claim<'_>, created: &PersistentVolumeClaim) -> Result<()> {
    let uid = created.metadata.uid.clone().unwrap_or_default();
    let options = DeleteOptions { uid, ..DeleteOptions::default() };
    claim
        .client
        .delete(PersistentVolumeClaim::kind(), claim.namespace, claim.name, &options)
        .await?;
    Ok(())
}

/// Cancels a restore that was created as an Operation, or else removes the PVC's request.
async fn withdraw(claim: Claim<'_>) -> Result<()> {
    if Request::of(&claim.get().await?) == Ok(None)
        && let Ok(all) = operation::unfinished(claim.client, claim.namespace).await
        && let Some(found) =
            all.iter().find(|it| it.is(Type::RestoreVolume) && it.spec.claims() == [claim.name])
    {
        return operation::cancel(claim.client, found).await;
    }
    claim.modify(cancel).await
}

fn cancel(claim: &mut PersistentVolumeClaim) -> Result<()> {
    if Request::of(claim) == Ok(None) {
        return Err(CliError::local("the PVC has no pending restore"));
    }
    if record(claim)?.job.is_some_and(|job| job.stage == Stage::Swapping) {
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
        lines.push(
            "Files changed while that backup was made, so a database in it may be corrupt."
                .to_owned(),
        );
    }
    for one in pods {
        let fate = match pod::controller_of(&one.metadata) {
            Some(_) => "replaced",
            None => "deleted, and has no controller to replace it",
        };
        lines.push(format!(
            "Pod {} will be {fate}.",
            one.metadata.name.as_deref().unwrap_or_default()
        ));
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
    fn only_a_missing_backup_is_final() {
        let is_final = |error: &str| {
            let record = Record { restore_error: Some(error.to_owned()), ..Record::default() };
            missing_backup(&record).is_some()
        };
        assert!(is_final("on node n1: /backups/shop/dta has no backups"));
        assert!(is_final("on node n1: /backups/shop/data has no backup deadbeef"));
        assert!(!is_final("node n1 is not ready"));
    }
}
