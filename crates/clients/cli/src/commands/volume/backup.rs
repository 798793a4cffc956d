//! `volume backup`: asks the leader for a backup, and waits for it.

use std::time::Duration;

use clap::Args;
use quorate_objects::duration;
use quorate_objects::own::operation::{BackUp, Work};
use quorate_objects::volume_backup::{self, BACKUP_REQUEST, BackupRequest, Record, VERIFY_FAILED};
use quorate_objects::volume_protection::CHANGED;

use super::claim_name::parse_claim;
use super::request::{Claim, new_id};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::{print, size};

#[derive(Args, Debug)]
pub struct Backup {
    /// Name of the PVC
    #[arg(value_name = "PVC", value_parser = parse_claim)]
    claim: String,
    /// Afterwards, read and verify all of the PVC's backups
    #[arg(long)]
    verify: bool,
    /// How long to wait; the backup continues afterwards
    #[arg(long, default_value = "24h", value_name = "DURATION", value_parser = duration::parse)]
    timeout: Duration,
}

impl Backup {
    /// Has the backup made, and returns the record with its outcome.
    async fn request(&self, claim: Claim<'_>) -> Result<Record> {
        let found = claim.get().await?;
        if volume_backup::Restore::of(&found) != Ok(None)
            || claim.record(&found).await?.is_restoring()
        {
            return Err(CliError::local("the PVC is being restored"));
        }
        let spec =
            BackUp { claim: self.claim.clone(), verify: Some(self.verify), ..BackUp::default() };
        if let Some(operation) = claim.start(Work::BackUpVolume(spec)).await? {
            let error = claim.follow(&operation, self.timeout).await?.error;
            let error = error.filter(|why| why != VERIFY_FAILED);
            return Ok(Record { error, ..claim.record(&found).await? });
        }
        let request = serde_json::to_string(&BackupRequest { id: new_id(), verify: self.verify })?;
        claim.annotate(BACKUP_REQUEST, &request).await?;
        let done = claim.wait(self.timeout, |claim| BackupRequest::of(claim).is_none()).await?;
        Ok(Record::copy_in(&done))
    }

    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        let claim = Claim { client: &client, namespace: context.namespace(), name: &self.claim };
        let record = Box::pin(self.request(claim)).await?;
        if let Some(error) = &record.error {
            return Err(CliError::local(format!("the backup of {} failed: {error}", self.claim)));
        }
        let Some(made) = record.backups.first() else {
            return print::line(&format!("{} is empty; there is nothing to back up", self.claim));
        };
        let size = made.bytes.map(|bytes| format!(" ({})", size::bytes(bytes))).unwrap_or_default();
        print::line(&format!("{} is backed up as {}{size}", self.claim, made.id))?;
        if let Some(id) = &record.recreated_after {
            eprintln!("Warning: {}", volume_backup::Problem::Recreated(id.clone()));
        }
        if let Some(gone) = &record.vanished {
            eprintln!("Warning: {}", volume_backup::Problem::Vanished(gone.id.clone()));
        }
        if made.changed == Some(true) && !record.has_restore_hook {
            eprintln!("Warning: {CHANGED}");
        }
        if !record.off_cluster {
            eprintln!("Warning: the backup is in a directory on the cluster's machines");
        }
        match record.verify_error {
            Some(error) => {
                Err(CliError::local(format!("the backups failed verification: {error}")))
            }
            None if self.verify => print::line("All of its backups are intact"),
            None => Ok(()),
        }
    }
}
