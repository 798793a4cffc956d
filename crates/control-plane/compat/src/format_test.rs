use quorate_store::{MemoryStore, Store as _, TxnRequest, verify_snapshot_file};
use tempfile::TempDir;
use tokio::sync::mpsc;

use super::*;

/// A store of cluster version 3 with one key, and a directory that keeps one backup for each reason.
async fn unmigrated() -> (Arc<MemoryStore>, BackupOptions, TempDir) {
    let (store, directory) = (MemoryStore::at_version(3), tempfile::tempdir().unwrap());
    store.txn(TxnRequest::put("k", "v")).await.unwrap();
    let live = Arc::clone(&store);
    let options = BackupOptions {
        directory: directory.path().to_owned(),
        cluster_id: "test".to_owned(),
        interval: Duration::ZERO,
        keep: 1,
        disk_reserve: 0,
        bucket: None,
        verifier: Arc::new(move |file: &Path, _: &Path| {
            let revision = verify_snapshot_file(File::open(file).unwrap(), |_, _| {}).unwrap();
            live.machine().hash_kv(revision).map_err(|error| error.to_string())
        }),
    };
    (store, options, directory)
}

/// The backups from before the migration, each with its cluster version.
fn kept(directory: &TempDir) -> Vec<(PathBuf, u32)> {
    let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|file| file.to_string_lossy().ends_with("_pre-migration.snapshot"));
    let version = |file: &Path| scan_snapshot_file(File::open(file).unwrap(), |_| Ok(())).unwrap();
    files.map(|file| (file.clone(), version(&file).cluster_version)).collect()
}

#[tokio::test]
async fn the_backup_outlasts_repeats_and_retention() {
    let (store, options, directory) = unmigrated().await;
    let shared: SharedStore = store.clone();
    assert!(is_needed(&store.status()));
    migrate(shared.clone(), options.clone()).await;
    assert_eq!(store.status().cluster_version, SERVING_VERSION);
    let first = kept(&directory);
    assert!(matches!(first[..], [(_, 3)]), "{first:?}");

    migrate(shared.clone(), options.clone()).await;
    let late = attempt(&shared, &options, 1).await.unwrap_err();
    assert!(late.to_string().contains("has migrated the cluster meanwhile"), "{late}");
    let backups = Backups::new(shared, options);
    for value in ["a", "b"] {
        store.txn(TxnRequest::put("k", value)).await.unwrap();
        backups.create("scheduled").await.unwrap();
    }
    assert_eq!(kept(&directory), first);
}

#[tokio::test]
async fn a_full_disk_or_a_lost_term_leaves_the_version() {
    let (store, options, _directory) = unmigrated().await;
    let shared: SharedStore = store.clone();
    let full = BackupOptions { disk_reserve: u64::MAX, ..options.clone() };
    let error = attempt(&shared, &full, 1).await.unwrap_err();
    assert!(error.to_string().contains("not enough disk space"), "{error}");
    store.set_term(2);
    let error = attempt(&shared, &options, 1).await.unwrap_err();
    assert!(matches!(error, MigrationError::Store(StoreError::Fenced(2))), "{error}");
    assert_eq!(store.status().cluster_version, 3);
}

#[tokio::test(start_paused = true)]
async fn a_follower_waits_for_the_leader() {
    let (store, options, directory) = unmigrated().await;
    store.step_down();
    let mut waiting = Box::pin(migrate(store.clone(), options));
    timeout(RETRY_DELAY, &mut waiting).await.unwrap_err();
    store.migrate(1).await.unwrap();
    waiting.await;
    assert!(kept(&directory).is_empty());
}

#[tokio::test]
async fn the_way_back_is_named_until_its_file_is_deleted() {
    let (store, options, directory) = unmigrated().await;
    migrate(store.clone(), options.clone()).await;
    let (file, _) = kept(&directory).remove(0);
    let (sender, mut shown) = mpsc::unbounded_channel();
    let backups = Backups::new(store.clone(), options);
    tokio::spawn(report_way_back(store, backups, move |findings| sender.send(findings).unwrap()));
    let command = format!("an offline restore of {}", file.display());
    assert!(shown.recv().await.unwrap()[0].remedy.contains(&command));
    std::fs::remove_file(file).unwrap();
    assert!(shown.recv().await.unwrap().is_empty());
}
