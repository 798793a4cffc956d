//! The steps of a backup: save the volume between its hooks, verify, and remove expired backups.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::time::UNIX_EPOCH;

use jiff::Timestamp;
use quorate_objects::volume_backup::task::{MAX_LISTED, Outcome, VERIFY_PARTS, Verify};
use quorate_objects::volume_backup::{Backup, Keep};

use super::BackupError;
use super::hooks::Hooks;
use super::restic::{LONG, Restic, SHORT, Snapshot, is_incomplete, is_locked};
use super::volume::Volume;

pub(super) struct Plan {
    pub job: u32,
    /// Identifies the cluster, the PVC and its PV.
    pub owner: String,
    pub time: Timestamp,
    pub keep: Keep,
    pub verify: Option<Verify>,
}

pub(super) async fn run(
    restic: &Restic<'_>,
    volume: Volume,
    hooks: &Hooks<'_>,
    plan: &Plan,
    outcome: &mut Outcome,
) -> Result<(), BackupError> {
    // This comes first, so that an unreachable destination does not pause the application.
    let earlier = restic.snapshots().await?;
    if earlier.is_none() {
        restic.run("init", &[], None, SHORT).await?;
    }
    let earlier = earlier.unwrap_or_default();
    outcome.backups = Some(earlier.iter().take(MAX_LISTED).map(Snapshot::summary).collect());
    let number = earlier.first().map_or(0, Snapshot::number).saturating_add(1);
    let saving = volume.while_mounted(save(restic, &volume, plan, number));
    let (saved, resumed) = hooks.around(saving).await;
    drop(volume);
    let finished = Box::pin(finish(restic, plan, saved, &earlier, outcome)).await;
    match (finished, resumed) {
        (Err(first), Err(post)) => Err(BackupError::Other(format!("{first}; {post}"))),
        (finished, resumed) => finished.and(resumed),
    }
}

/// Makes a snapshot, unless the volume is empty.
async fn save(
    restic: &Restic<'_>,
    volume: &Volume,
    plan: &Plan,
    number: u64,
) -> Result<bool, BackupError> {
    if volume.is_empty().await? {
        return Ok(false);
    }
    let root = volume.metadata().await?;
    let tags = format!(
        "job={},number={number},series={},root={}:{}:{:o}",
        plan.job,
        series(&plan.owner, &root),
        root.uid(),
        root.gid(),
        root.mode() & 0o7777
    );
    let time = plan.time.strftime("%Y-%m-%d %H:%M:%S").to_string();
    let arguments =
        ["--quiet", "--cleanup-cache", "--host", "quorate", "--tag", &tags, "--time", &time, "."];
    restic.run("backup", &arguments, Some(volume.root()), LONG).await?;
    Ok(true)
}

/// Identifies a volume. A node that has lost its disk recreates the directory, and the application
/// may fill it, so the PVC alone would let those backups age out the good ones.
fn series(owner: &str, root: &Metadata) -> String {
    let created = root.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let identity = format!("{owner} {}", created.unwrap_or_default().as_nanos());
    format!("{:016x}", quorate_objects::fnv(identity.as_bytes()))
}

async fn finish(
    restic: &Restic<'_>,
    plan: &Plan,
    saved: Result<bool, BackupError>,
    earlier: &[Snapshot],
    outcome: &mut Outcome,
) -> Result<(), BackupError> {
    let incomplete = match saved {
        Ok(true) => None,
        Ok(false) => return nothing_to_save(earlier, outcome),
        Err(error) if is_incomplete(&error) => Some(error),
        Err(error) => return Err(error),
    };
    let all = restic.snapshots().await?.unwrap_or_default();
    let job = plan.job.to_string();
    let is_new = |one: &&Snapshot| {
        one.tag("job") == Some(job.as_str()) && earlier.iter().all(|old| old.id != one.id)
    };
    let made = all.iter().find(is_new);
    let made = made.ok_or_else(|| BackupError::Other("restic saved no snapshot".into()))?;
    let bytes = if incomplete.is_some() { 0 } else { restic.size(&made.id).await? };
    if bytes == 0 {
        // As the newest, it would be the one to be restored.
        restic.run("forget", &[made.id.as_str()], None, SHORT).await?;
        return incomplete.map_or_else(|| nothing_to_save(earlier, outcome), Err);
    }
    let made = made.summary();
    let mut all: Vec<Backup> = all.iter().map(Snapshot::summary).collect();
    for backup in all.iter_mut().filter(|backup| backup.id == made.id) {
        backup.bytes = Some(bytes);
    }
    outcome.succeeded = true;
    outcome.backup = Some(made.id.clone());
    let maintained = maintain(restic, plan, &made, &mut all, outcome).await;
    all.truncate(MAX_LISTED);
    outcome.backups = Some(all);
    maintained.map_err(|error| BackupError::Other(format!("the volume was saved, but {error}")))
}

fn nothing_to_save(earlier: &[Snapshot], outcome: &mut Outcome) -> Result<(), BackupError> {
    outcome.succeeded = earlier.is_empty();
    if outcome.succeeded {
        return Ok(());
    }
    let text = "the volume is empty, but has earlier backups, which are kept; restore one, or turn \
                the schedule off";
    Err(BackupError::Other(text.into()))
}

/// Verifies the repository if that is due and, unless it is damaged, removes expired backups from it
/// and from `all`.
async fn maintain(
    restic: &Restic<'_>,
    plan: &Plan,
    made: &Backup,
    all: &mut Vec<Backup>,
    outcome: &mut Outcome,
) -> Result<(), BackupError> {
    if let Some(verify) = plan.verify {
        let amount = match verify {
            Verify::All => "--read-data".to_owned(),
            Verify::Part(part) => format!("--read-data-subset={part}/{VERIFY_PARTS}"),
        };
        match restic.run("check", &["--quiet", amount.as_str()], None, LONG).await {
            Ok(_) => outcome.verified = Some(Ok(())),
            Err(error) if is_locked(&error) => return Err(error),
            Err(error) => {
                outcome.verified = Some(Err(error.to_string()));
                return Ok(());
            }
        }
    }
    let expired: Vec<String> =
        plan.keep.expired(all, made).into_iter().map(str::to_owned).collect();
    if !expired.is_empty() {
        let mut arguments = vec!["--quiet", "--prune"];
        arguments.extend(expired.iter().map(String::as_str));
        restic.run("forget", &arguments, None, LONG).await?;
        all.retain(|backup| !expired.contains(&backup.id));
    }
    Ok(())
}
