//! The end of a backup: mark it as complete, verify, and remove expired and unfinished ones.

use quorate_objects::volume_backup::Backup;
use quorate_objects::volume_backup::task::{Outcome, VERIFY_PARTS, Verify};

use crate::runner::is_locked;
use crate::{LONG, Listing, Plan, Restic, ResticError, SHORT, Saved, Snapshot};

impl Restic<'_> {
    /// Makes a backup of `saved`, which is `None` for an empty volume.
    pub async fn finish(
        &self,
        plan: &Plan,
        saved: Option<Saved>,
        earlier: &Listing,
        outcome: &mut Outcome,
    ) -> Result<(), ResticError> {
        let Some(Saved { id, mut tags, bytes }) = saved else {
            outcome.succeeded = earlier.snapshots.is_empty() && earlier.unreadable.is_empty();
            return if outcome.succeeded { Ok(()) } else { Err(ResticError::Empty) };
        };
        // A hook's lock file must not let an emptied volume make its backups expire.
        if bytes == 0
            && earlier.snapshots.first().is_some_and(|last| last.tag("bytes") != Some("0"))
        {
            self.discard_unfinished().await?;
            return Err(ResticError::Empty);
        }
        tags.push(format!("job={},number={}", plan.job, next_number(earlier, plan)));
        if let Some(lineage) = &plan.lineage {
            // A comma would begin another tag.
            tags.push(format!("lineage={},chosen={}", lineage.id.replace(',', ""), lineage.chosen));
        }
        let tags = tags.join(",");
        match self.run("tag", &["--set", &tags, &id], None, SHORT).await {
            // A node that died during a backup has left a shared lock. Not every restic honours the flag.
            Err(error)
                if is_locked(&error) && !error.to_string().contains("locked exclusively") =>
            {
                self.run("tag", &["--no-lock", "--set", &tags, &id], None, SHORT).await?
            }
            tagged => tagged?,
        };
        let mut all = self.list().await?;
        let made = all.snapshots.iter().find(|one| one.original.starts_with(&id));
        let made = made.ok_or(ResticError::Unproven("tag"))?.summary();
        outcome.succeeded = true;
        outcome.backup = Some(made.id.clone());
        let maintained = self.maintain(plan, &made, &mut all, outcome).await;
        all.report(outcome);
        maintained.map_err(|error| ResticError::Maintenance(Box::new(error)))
    }

    /// Removes the snapshots of a failed backup. Their data stays for the next attempt.
    pub async fn discard_unfinished(&self) -> Result<(), ResticError> {
        let all = self.list().await?;
        self.forget(&unfinished(&all), false).await
    }

    /// Verifies the repository if that is due and, unless it is damaged, removes expired backups from
    /// it and from `all`.
    async fn maintain(
        &self,
        plan: &Plan,
        made: &Backup,
        all: &mut Listing,
        outcome: &mut Outcome,
    ) -> Result<(), ResticError> {
        let mut verified = all.require_intact();
        if let Some(verify) = plan.verify.filter(|_| verified.is_ok()) {
            let amount = match verify {
                Verify::All => "--read-data".to_owned(),
                Verify::Part(part) => format!("--read-data-subset={part}/{VERIFY_PARTS}"),
            };
            let uncached = Restic::new(self.repository);
            verified = uncached.run("check", &["--quiet", &amount], None, LONG).await.map(drop);
        }
        match verified {
            Ok(()) => outcome.verified = plan.verify.map(|_| Ok(())),
            Err(error) if is_locked(&error) => return Err(error),
            Err(error) => {
                outcome.verified = Some(Err(error.to_string()));
                return self.forget(&unfinished(all), false).await;
            }
        }
        let backups = all.backups();
        let expired = plan.keep.expired(&backups, made);
        let mut unwanted = unfinished(all);
        unwanted.extend_from_slice(&expired);
        self.forget(&unwanted, true).await?;
        all.snapshots.retain(|one| !expired.iter().any(|id| *id == one.short_id));
        Ok(())
    }
}

fn unfinished(all: &Listing) -> Vec<&str> {
    all.unfinished.iter().map(|one| one.id.as_str()).collect()
}

/// An unreadable backup may have any number, and may be repaired. Numbers grow more slowly than the
/// Unix time, so that is above it.
fn next_number(earlier: &Listing, plan: &Plan) -> u64 {
    let next = earlier.snapshots.first().map_or(0, Snapshot::number).saturating_add(1);
    match earlier.unreadable.len() {
        0 => next,
        count => next.saturating_add(count as u64).max(plan.time.as_second().unsigned_abs()),
    }
}
