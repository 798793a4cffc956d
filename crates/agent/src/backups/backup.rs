//! The steps of a backup: save the volume between its hooks, and complete the snapshot.

use std::fs;
use std::time::Duration;

use quorate_objects::volume_backup::task::Outcome;
use quorate_resources::reservation::Reservation;
use quorate_restic::{Draft, Listing, Plan, Restic, Saved};
use tempfile::TempDir;
use tracing::warn;

use super::hooks::Hooks;
use super::volume::Volume;
use super::{BackupError, CACHE_DIR, VolumeBackups, pause};

impl VolumeBackups {
    pub(super) async fn back_up(
        &self,
        restic: Restic<'_>,
        volume: Volume,
        plan: &Plan,
        outcome: &mut Outcome,
    ) -> Result<(), BackupError> {
        let hooks = Hooks::of(&*self.context.runtime, &self.data_dir, &volume.pod).await?;
        let limit = pause::limit(&volume).await?;
        // This comes first, so that an unreachable destination does not pause the application.
        let earlier = restic.list_or_init().await?;
        earlier.report(outcome);
        let is_s3 = restic.repository.directory().is_none();
        let cache = if is_s3 { self.cache(&earlier).await } else { None };
        let path = cache.as_ref().map(|(directory, _)| directory.path());
        let restic = Restic { repository: restic.repository, cache: path };

        let saving = Box::pin(self.save(restic, &volume, plan, &earlier, limit));
        let (saved, resumed) = hooks.around(volume.while_mounted(saving)).await;
        drop(volume);
        let finished = match saved {
            Ok(saved) => {
                let finished = Box::pin(restic.finish(plan, saved, &earlier, outcome)).await;
                finished.map_err(BackupError::from)
            }
            Err(error) => {
                if let Err(error) = restic.discard_unfinished().await {
                    warn!(%error, "failed to remove an unfinished backup; the next backup will");
                }
                Err(error)
            }
        };
        match (finished, resumed) {
            (Err(first), Err(post)) => Err(BackupError::Other(format!("{first}; {post}"))),
            (finished, resumed) => finished.and(resumed),
        }
    }

    /// Makes a snapshot, unless the volume is empty.
    async fn save(
        &self,
        restic: Restic<'_>,
        volume: &Volume,
        plan: &Plan,
        earlier: &Listing,
        limit: Option<Duration>,
    ) -> Result<Option<Saved>, BackupError> {
        let draft = Draft::begin(restic, &volume.root, plan, earlier).await?;
        let Some(mut draft) = draft else { return Ok(None) };
        let Some(limit) = limit else { return Ok(Some(draft.save().await?)) };
        draft.prepare().await?;
        let _turn = self.pause_turn.lock().await;
        let last_pass = Box::pin(draft.save_paused());
        Ok(Some(pause::during(volume, &self.data_dir, limit, last_pass).await??))
    }

    /// A cache for one backup, if the disk can spare it. It saves a request for each directory.
    async fn cache(&self, earlier: &Listing) -> Option<(TempDir, Reservation)> {
        let space = self.context.disk.reserve(&self.data_dir, earlier.cache_bytes()).await.ok()?;
        let parent = self.data_dir.join(CACHE_DIR);
        fs::create_dir_all(&parent).ok()?;
        Some((tempfile::tempdir_in(parent).ok()?, space))
    }
}
