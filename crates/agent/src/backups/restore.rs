//! The steps of a restore. It only ever writes to an empty volume.

use quorate_objects::volume_backup::task::{MAX_LISTED, Outcome};

use super::BackupError;
use super::restic::{LONG, Restic, Snapshot};
use super::volume::{RootMode, Volume};

/// What a repository has instead of the wanted backup.
#[derive(Debug, thiserror::Error)]
enum ChoiceError {
    #[error("no backups")]
    Empty,
    #[error("several backups whose ID begins with {id}")]
    Ambiguous { id: String },
    #[error("no backup {id}")]
    NotFound { id: String },
}

/// Restores the backup whose ID begins with `wanted`, or the newest.
pub(super) async fn run(
    restic: &Restic<'_>,
    volume: &Volume,
    wanted: Option<&str>,
    outcome: &mut Outcome,
) -> Result<(), BackupError> {
    let all = restic.snapshots().await?.unwrap_or_default();
    outcome.backups = Some(all.iter().take(MAX_LISTED).map(Snapshot::summary).collect());
    let location = restic.repository.location();
    let snapshot = choose(&all, wanted);
    let snapshot = snapshot.map_err(|why| BackupError::Other(format!("{location} has {why}")))?;
    if !volume.is_empty().await? {
        let text = "the new volume is not empty: either a restore into it was interrupted, or its \
                    StorageClass gives all PVCs the same directory";
        return Err(BackupError::Other(text.into()));
    }
    // The root's only path is a symlink in /proc, which restic 0.17 and later would try to replace.
    let target = format!(".quorate-restore-{:016x}", rand::random::<u64>());
    // Without a lock, so that neither a read-only key nor the lock of a lost node is in the way.
    let arguments = ["--no-lock", "--verify", "--target", target.as_str(), snapshot.id.as_str()];
    volume.while_mounted(restic.run("restore", &arguments, Some(volume.root()), LONG)).await?;
    volume.complete(target, snapshot.tag("root").and_then(parse_root)).await?;
    outcome.succeeded = true;
    outcome.backup = Some(snapshot.short_id.clone());
    Ok(())
}

fn choose<'a>(all: &'a [Snapshot], wanted: Option<&str>) -> Result<&'a Snapshot, ChoiceError> {
    let Some(id) = wanted else { return all.first().ok_or(ChoiceError::Empty) };
    let mut matching = all.iter().filter(|snapshot| snapshot.id.starts_with(id));
    match (matching.next(), matching.next()) {
        (Some(snapshot), None) => Ok(snapshot),
        (Some(_), Some(_)) => Err(ChoiceError::Ambiguous { id: id.to_owned() }),
        (None, _) => Err(ChoiceError::NotFound { id: id.to_owned() }),
    }
}

/// Parses `UID:GID:MODE`, with an octal mode.
fn parse_root(text: &str) -> Option<RootMode> {
    let mut parts = text.split(':');
    let (uid, gid) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    Some(RootMode { uid, gid, mode: u32::from_str_radix(parts.next()?, 8).ok()? & 0o7777 })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn backups_are_chosen_by_a_unique_prefix() {
        let all = ["ab12", "ab34"].map(|id| {
            let tags = ["root=999:998:2750"];
            let value =
                json!({"id": id, "short_id": id, "time": "2026-01-01T00:00:00Z", "tags": tags});
            serde_json::from_value::<Snapshot>(value).unwrap()
        });
        let id = |wanted| choose(&all, wanted).ok().map(|snapshot| snapshot.id.as_str());
        assert_eq!((id(None), id(Some("ab3"))), (Some("ab12"), Some("ab34")));
        assert_eq!((id(Some("ab")), id(Some("cd"))), (None, None));
        let root = all[0].tag("root").and_then(parse_root);
        assert_eq!(root, Some(RootMode { uid: 999, gid: 998, mode: 0o2750 }));
    }
}
