//! Checks of a repository, and the removal of snapshots.

use quorate_objects::volume_backup::Leftover;
use quorate_objects::volume_backup::task::{MAX_LISTED, Outcome};

use crate::runner::is_unreachable;
use crate::{LONG, Listing, Restic, ResticError, Snapshot};

impl Restic<'_> {
    /// Lists the backups and checks their structure, without a lock or any other write. Damage is a
    /// result, not an error.
    pub async fn check(&self, sizes: bool, outcome: &mut Outcome) -> Result<(), ResticError> {
        let mut checked = self.check_once(outcome).await;
        if checked.as_ref().is_err_and(is_damage) {
            // A backup may have removed files meanwhile, or the destination may have gone away.
            checked = self.check_once(outcome).await;
        }
        match checked {
            Ok(all) => {
                outcome.verified = all.id.as_ref().map(|_| Ok(()));
                if sizes {
                    outcome.sizes = self.sizes(&all).await?;
                }
            }
            Err(error) if is_damage(&error) => outcome.verified = Some(Err(error.to_string())),
            Err(error) => return Err(error),
        }
        outcome.succeeded = true;
        Ok(())
    }

    async fn check_once(&self, outcome: &mut Outcome) -> Result<Listing, ResticError> {
        let all = self.list().await?;
        all.report(outcome);
        all.require_intact()?;
        if all.id.is_some() {
            Restic::new(self.repository)
                .run("check", &["--quiet", "--no-lock"], None, LONG)
                .await?;
        }
        Ok(all)
    }

    async fn sizes(&self, all: &Listing) -> Result<Vec<Leftover>, ResticError> {
        let mut names: Vec<&str> = all.snapshots.iter().filter_map(series_of).collect();
        names.sort_unstable();
        names.dedup();
        names.truncate(MAX_LISTED);
        let mut sizes = Vec::new();
        for name in names {
            let ids = members(&all.snapshots, &[name.to_owned()]);
            let bytes = Some(self.size("raw-data", &ids).await?);
            let backups = u32::try_from(ids.len()).unwrap_or(u32::MAX);
            sizes.push(Leftover {
                name: format!("series/{name}"),
                bytes,
                backups,
                superseded: false,
            });
        }
        Ok(sizes)
    }

    /// Removes the backups of these series, and their data.
    pub async fn prune(&self, series: &[String], outcome: &mut Outcome) -> Result<(), ResticError> {
        let all = self.list().await?;
        all.report(outcome);
        all.require_intact()?;
        let ids = [members(&all.snapshots, series), members(&all.unfinished, series)].concat();
        if !ids.is_empty() {
            outcome.backups = None;
            self.forget(&ids, true).await?;
            let left = self.list().await?;
            left.report(outcome);
            if !members(&left.snapshots, series).is_empty() {
                return Err(ResticError::Unproven("forget"));
            }
        } else if all.id.is_some() {
            // An earlier attempt may have removed only the snapshots.
            self.run("prune", &["--quiet"], None, LONG).await?;
        }
        outcome.succeeded = true;
        Ok(())
    }

    /// Removes snapshots and, with `prune`, all data that is then unused.
    pub async fn forget(&self, ids: &[&str], prune: bool) -> Result<(), ResticError> {
        if ids.is_empty() {
            return Ok(());
        }
        let mut arguments = vec!["--quiet"];
        arguments.extend(prune.then_some("--prune"));
        arguments.extend_from_slice(ids);
        self.run("forget", &arguments, None, LONG).await.map(drop)
    }
}

fn series_of(snapshot: &Snapshot) -> Option<&str> {
    snapshot.tag("series").filter(|name| !name.is_empty())
}

fn members<'a>(all: &'a [Snapshot], series: &[String]) -> Vec<&'a str> {
    let is_member = |one: &&Snapshot| series.iter().any(|it| series_of(one) == Some(it.as_str()));
    all.iter().filter(is_member).map(|one| one.id.as_str()).collect()
}

/// Whether the error shows that the repository's content is wrong.
#[must_use]
pub fn is_damage(error: &ResticError) -> bool {
    match error {
        ResticError::Unreadable(_) | ResticError::NoConfig(_) => true,
        ResticError::Failed { command, code: Some(_), message } if !is_unreachable(message) => {
            let signs = ["damaged", "no key found", "verification failed", "invalid data"];
            *command == "check" || signs.iter().any(|sign| message.contains(sign))
        }
        _ => false,
    }
}
