//! The steps of a restore: choose the backup, reserve its space, and fill the volume.

use quorate_objects::volume_backup::Known;
use quorate_objects::volume_backup::task::Outcome;
use quorate_restic::{Restic, is_damage};
use quorate_runtime::footprint::Footprint;

use super::BackupError;
use super::volume::Volume;

/// Restores the backup whose ID begins with `wanted`, or the default one.
pub(super) async fn run(
    restic: Restic<'_>,
    volume: &Volume,
    wanted: Option<&str>,
    known: Option<&Known>,
    outcome: &mut Outcome,
) -> Result<(), BackupError> {
    let all = restic.list().await?;
    all.report(outcome);
    let snapshot = restic.choose(&all, wanted, known)?;
    let needed = Footprint { bytes: restic.space_for(snapshot).await?, inodes: snapshot.inodes() };
    let _space = volume.context.disk.reserve_files(&volume.root.path(), needed).await?;
    let restored = restic.restore(snapshot, &volume.root).await;
    outcome.verified =
        restored.as_ref().err().filter(|it| is_damage(it)).map(|it| Err(it.to_string()));
    restored?;
    outcome.succeeded = true;
    outcome.backup = Some(snapshot.short_id.clone());
    outcome.restored = Some(snapshot.summary());
    Ok(())
}
