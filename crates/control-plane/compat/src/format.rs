//! Migration of the store to [`SERVING_VERSION`], and the backup that is the way back.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::AdminError;
use quorate_admin::backup::{BackupOptions, Backups, Verifier};
use quorate_health::control_plane::codes::MIGRATION_BACKUP_KEPT;
use quorate_health::{Finding, Subject};
use quorate_store::{
    SERVING_VERSION, SharedStore, StoreError, StoreStatus, Term, scan_snapshot_file,
};
use tokio::time::{sleep, timeout};

/// Part of the backup's name. Retention counts each reason separately, so later backups never
/// displace it.
const BACKUP_REASON: &str = "pre-migration";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(5);
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
enum MigrationError {
    #[error("the migration cannot be undone, so it needs a backup first; {0}")]
    Backup(#[from] AdminError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Whether a master has data that must be migrated before it serves. One with an empty directory
/// has none: it answers `status` while it waits for its cluster.
#[must_use]
pub fn is_needed(status: &StoreStatus) -> bool {
    status.cluster_version < SERVING_VERSION
        && (status.last_index.max(status.applied_index) > 0 || status.damage.is_some())
}

/// Returns once this master's store is at [`SERVING_VERSION`]. Until then it migrates the cluster
/// whenever it leads. Each leader makes its own backup, so a leader may die at any point.
pub async fn migrate(store: SharedStore, backup: BackupOptions) {
    let (mut leadership, mut has_logged) = (store.leadership(), false);
    loop {
        let status = store.status();
        if status.cluster_version >= SERVING_VERSION {
            return;
        }
        if let Some(term) = status.leadership.ready {
            let Err(error) = Box::pin(attempt(&store, &backup, term)).await else { return };
            tracing::error!(%error, "failed to migrate the cluster; retrying");
            // Another master may have the disk space that this one lacks.
            let still_leads = leadership.borrow().ready == Some(term);
            if still_leads && let Err(error) = store.transfer_leadership(None).await {
                tracing::debug!(%error, "failed to leave the migration to another master");
            }
            sleep(RETRY_DELAY).await;
        } else if is_needed(&status) && !has_logged {
            has_logged = true;
            // It names no leader, because a master without a quorum still shows its last one.
            tracing::warn!(
                "waiting for a quorum to migrate the cluster; the API is down until a majority of \
                 the masters runs this release, and their leader has made a backup"
            );
        }
        drop(timeout(POLL_INTERVAL, leadership.changed()).await);
    }
}

async fn attempt(
    store: &SharedStore,
    options: &BackupOptions,
    term: Term,
) -> Result<(), MigrationError> {
    let from = store.status().cluster_version;
    let verifier = only_unmigrated(Arc::clone(&options.verifier));
    let backups = Backups::new(Arc::clone(store), BackupOptions { verifier, ..options.clone() });
    let backup = backups.create(BACKUP_REASON).await?;
    store.migrate(term).await?;
    tracing::info!(from, to = SERVING_VERSION, backup = %backup.display(), "migrated the cluster");
    Ok(())
}

/// A deposed leader may take its snapshot after its successor has migrated. The earlier release could
/// not read that file, so it must not get the name of the way back.
fn only_unmigrated(verify: Verifier) -> Verifier {
    Arc::new(move |file: &Path, scratch: &Path| {
        let header =
            File::open(file).and_then(|file| scan_snapshot_file(BufReader::new(file), |_| Ok(())));
        if header.map_err(|error| error.to_string())?.cluster_version >= SERVING_VERSION {
            return Err("another master has migrated the cluster meanwhile".to_owned());
        }
        verify(file, scratch)
    })
}

/// Passes `show` a finding that names this master's newest backup from before the migration, and
/// returns once no such file is left.
pub async fn report_way_back(
    store: SharedStore,
    backups: Arc<Backups>,
    show: impl Fn(Vec<Finding>),
) {
    // A backup's name depends on the incarnation, which is unknown until the log is replayed.
    let mut leadership = store.leadership();
    while store.incarnation().is_none() && leadership.borrow().ready.is_none() {
        drop(timeout(FILE_CHECK_INTERVAL, leadership.changed()).await);
    }
    // The scheduled backups report a directory that cannot be read.
    let Ok(listed) = backups.list(false).await else { return };
    let kept = listed.local.into_iter().rev().filter(|backup| backup.reason == BACKUP_REASON);
    for backup in Vec::from_iter(kept) {
        show(vec![way_back(&backup.master, &backup.location)]);
        while !is_deleted(PathBuf::from(&backup.location)).await {
            sleep(FILE_CHECK_INTERVAL).await;
        }
    }
    show(Vec::new());
}

fn way_back(master: &str, file: &str) -> Finding {
    let cause = format!("{master} keeps {file}, the state from before the migration");
    MIGRATION_BACKUP_KEPT.finding(Subject::master(master), cause).with_remedy(format!(
        "the way back is an offline restore of {file} with the earlier release \
         (docs/reference/upgrades.md, \"The way back\"). It loses all later changes, and needs the \
         volumes of that time, so prune none; delete the file once you no longer need it"
    ))
}

async fn is_deleted(file: PathBuf) -> bool {
    matches!(quorate_host::spawn_blocking(move || file.try_exists()).await, Ok(Ok(false)))
}

#[cfg(test)]
#[path = "format_test.rs"]
mod tests;
