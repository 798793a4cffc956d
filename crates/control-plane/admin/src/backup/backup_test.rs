use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicBool, Ordering};

use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use object_store::path::Path as ObjectPath;
use quorate_metrics::Scrape;
use quorate_store::{MemoryStore, Store as _, TxnRequest};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::download::fetch;
use super::*;

struct Fixture {
    store: Arc<MemoryStore>,
    temp: TempDir,
    objects: Arc<InMemory>,
}

impl Fixture {
    fn new() -> Self {
        let (temp, objects) = (tempfile::tempdir().unwrap(), Arc::new(InMemory::new()));
        Self { store: MemoryStore::new(), temp, objects }
    }

    fn options(&self) -> BackupOptions {
        testing::options(&self.store, &self.temp.path().join("backups"))
    }

    fn bucket(&self) -> Bucket {
        Bucket::for_tests(self.objects.clone())
    }

    fn with_bucket(&self) -> BackupOptions {
        BackupOptions { bucket: Some(self.bucket()), ..self.options() }
    }

    fn start(&self, options: BackupOptions) -> Arc<Backups> {
        Backups::new(self.store.clone(), options)
    }

    async fn write(&self) {
        self.store.txn(TxnRequest::put("key", "value")).await.unwrap();
    }

    async fn overwrite(&self, url: &str) {
        let path = ObjectPath::from(url.trim_start_matches("s3://bucket/"));
        self.objects.put(&path, "damaged".into()).await.unwrap();
    }
}

fn status(backups: &Backups) -> v1::StatusResponse {
    let mut status = v1::StatusResponse::default();
    backups.report(&mut status);
    status
}

fn metrics(backups: &Backups) -> String {
    let mut scrape = Scrape::default();
    backups.write_metrics(&mut scrape);
    scrape.finish()
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

#[tokio::test]
async fn a_backup_is_private_and_known_after_a_restart() {
    let fixture = Fixture::new();
    let backups = fixture.start(fixture.options());
    let path = backups.create("manual").await.unwrap();
    assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
    let scratch = path.with_file_name(format!(".scratch-{}", backups.master));
    assert_eq!(fs::read_dir(&scratch).unwrap().count(), 0);
    fs::write(scratch.join("leftover"), "").unwrap();

    let restarted = fixture.start(fixture.options());
    assert!(!scratch.exists());
    assert!(status(&restarted).last_backup > 0);
    let listed = restarted.list(true).await.unwrap().local;
    assert_eq!((listed.len(), Path::new(&listed[0].location)), (1, path.as_path()));
}

#[tokio::test]
async fn retention_spares_other_files_clusters_and_reasons() {
    let fixture = Fixture::new();
    let other = fixture.start(BackupOptions { cluster_id: "other".into(), ..fixture.options() });
    let foreign = other.create("scheduled").await.unwrap();
    let saved = foreign.with_file_name("0-saved.snapshot");
    fs::write(&saved, "").unwrap();
    let backups = fixture.start(fixture.options());
    let mut paths = vec![foreign, saved, backups.create("pre-restore").await.unwrap()];
    for _ in 0..3 {
        fixture.write().await;
        paths.push(backups.create("scheduled").await.unwrap());
    }
    let exist: Vec<bool> = paths.iter().map(|path| path.exists()).collect();
    assert_eq!(exist, [true, true, true, false, true, true]);
}

#[tokio::test]
async fn a_failed_backup_is_reported_and_displaces_nothing() {
    let fixture = Fixture::new();
    let options = || BackupOptions { keep: 1, ..fixture.options() };
    let good = fixture.start(options()).create("scheduled").await.unwrap();
    let honest = options().verifier;
    let differs: Verifier = Arc::new(move |file: &Path, scratch: &Path| {
        honest(file, scratch).map(|found| HashKv { hash: !found.hash, ..found })
    });
    let refuses: Verifier = Arc::new(|_: &Path, _: &Path| Err("no key".to_owned()));
    for (broken, expected) in [
        (BackupOptions { verifier: differs, ..options() }, "the restored store has hash"),
        (BackupOptions { verifier: refuses, ..options() }, "no key"),
        (BackupOptions { disk_reserve: u64::MAX, ..options() }, "not enough disk space"),
        (BackupOptions { directory: good.join("below-a-file"), ..options() }, "--backup-dir"),
    ] {
        let backups = fixture.start(broken);
        let error = backups.create("scheduled").await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(status(&backups).warnings[0].contains(expected));
        assert!(metrics(&backups).contains("quorate_backup_failures_total{target=\"local\"} 1"));
        assert!(good.exists() && backups.directory.list().unwrap_or_default().len() <= 1);
    }
}

#[tokio::test]
async fn a_concurrent_compaction_causes_a_retry() {
    let fixture = Fixture::new();
    let (honest, first) = (fixture.options().verifier, AtomicBool::new(true));
    let verifier: Verifier = Arc::new(move |file: &Path, scratch: &Path| {
        let found = honest(file, scratch)?;
        let compacted = HashKv { hash: 0, compact_revision: found.compact_revision + 1, ..found };
        Ok(if first.swap(false, Ordering::Relaxed) { compacted } else { found })
    });
    let backups = fixture.start(BackupOptions { verifier, ..fixture.options() });
    backups.create("manual").await.unwrap();
    assert!(status(&backups).warnings.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_missing_backup_becomes_overdue_only_with_a_schedule() {
    let fixture = Fixture::new();
    let interval = Duration::from_secs(60);
    let scheduled = fixture.start(BackupOptions { interval, ..fixture.options() });
    let unscheduled = fixture.start(fixture.options());
    assert!(status(&scheduled).warnings.is_empty());
    tokio::time::advance(Duration::from_secs(3_600)).await;
    assert!(status(&scheduled).warnings[0].contains("overdue"));
    assert!(status(&unscheduled).warnings.is_empty());
}

#[tokio::test]
async fn the_leader_uploads_prunes_and_a_download_takes_the_newest() {
    let fixture = Fixture::new();
    let backups = fixture.start(fixture.with_bucket());
    let mut made = Vec::new();
    for _ in 0..3 {
        fixture.write().await;
        made.push(backups.create_and_upload().await.unwrap());
    }
    let uploaded = backups.list(true).await.unwrap().uploaded;
    let urls: Vec<String> = uploaded.into_iter().map(|backup| backup.location).collect();
    assert_eq!(urls, [made[1].uploaded_url.as_str(), made[2].uploaded_url.as_str()]);

    let (bucket, to) = (fixture.bucket(), fixture.temp.path().join("copy"));
    assert!(fetch(&bucket, None, &to).await.unwrap().contains(&urls[1]));
    let original = &made[2].backup.as_ref().unwrap().location;
    assert_eq!((fs::read(&to).unwrap(), mode(&to)), (fs::read(original).unwrap(), 0o600));
    assert!(fetch(&bucket, None, &to).await.unwrap_err().contains("already exists"));
}

#[tokio::test]
async fn status_tells_whether_backups_are_uploaded() {
    let fixture = Fixture::new();
    let local = fixture.start(fixture.options());
    assert_eq!(status(&local).last_uploaded_backup, None);
    assert!(metrics(&local).contains("quorate_backup_upload_enabled 0"));
    let backups = fixture.start(fixture.with_bucket());
    assert_eq!(status(&backups).last_uploaded_backup, Some(0));
    let made = backups.create_and_upload().await.unwrap().backup.unwrap();
    assert_eq!(status(&backups).last_uploaded_backup, Some(made.created));
    assert!(metrics(&backups).contains("quorate_backup_upload_enabled 1"));
}

#[tokio::test]
async fn a_rebuilt_cluster_keeps_the_lost_ones_uploads() {
    let fixture = Fixture::new();
    let lost = fixture.start(fixture.with_bucket()).create_and_upload().await.unwrap();
    let options = BackupOptions { cluster_id: "rebuilt".into(), ..fixture.with_bucket() };
    let (keep, rebuilt) = (options.keep, fixture.start(options));
    for _ in 0..=keep {
        fixture.write().await;
        rebuilt.create_and_upload().await.unwrap();
    }
    let all = fixture.bucket().list().await.unwrap();
    assert_eq!(all.len(), keep + 1);
    assert_eq!(fixture.bucket().url_of(&all[0].name), lost.uploaded_url);
}

#[tokio::test]
async fn a_new_destination_gets_no_earlier_backup() {
    let fixture = Fixture::new();
    let backups = fixture.start(fixture.options());
    let earlier = backups.create_and_upload().await.unwrap().backup.unwrap();
    let bucket = fixture.bucket();
    let remote = || Some(Remote::new(bucket.url(), Ok(bucket.clone()), earlier.revision + 1));
    backups.configure(remote());
    assert_eq!(backups.upload_newest().await, Ok(None));
    fixture.write().await;
    let made = backups.create_and_upload().await.unwrap().backup.unwrap();
    assert_eq!(bucket.list().await.unwrap().len(), 1);
    backups.configure(remote());
    assert_eq!(status(&backups).last_uploaded_backup, Some(made.created));
}

#[tokio::test]
async fn a_probe_leaves_nothing_and_finds_a_wrong_key() {
    let fixture = Fixture::new();
    fixture.bucket().probe("test").await.unwrap();
    assert!(fixture.objects.head(&"prefix/test".into()).await.is_err());
    let error = bucket_with_wrong_key().probe("test").await.unwrap_err();
    assert!(error.contains("InvalidAccessKeyId"), "{error}");
}

#[test]
fn a_joining_master_gets_only_the_s3_variables() {
    let given = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "s"), ("TOKEN", "other")];
    let given = given.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let bucket = Bucket::configure("s3://bucket/prefix", given).unwrap();
    assert_eq!(bucket.variables(), ["AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=s"]);
}

#[tokio::test]
async fn a_damaged_object_is_refused_and_replaced() {
    let fixture = Fixture::new();
    let made = fixture.start(fixture.with_bucket()).create_and_upload().await.unwrap();
    fixture.overwrite(&made.uploaded_url).await;
    let (bucket, to) = (fixture.bucket(), fixture.temp.path().join("copy"));
    assert!(fetch(&bucket, None, &to).await.unwrap_err().contains("not a valid snapshot"));
    assert!(!to.exists() && !to.with_extension("partial").exists());

    let restarted = fixture.start(fixture.with_bucket());
    assert!(restarted.upload_newest().await.unwrap_err().contains("differed"));
    assert!(status(&restarted).warnings[0].contains("upload"));
    assert_eq!(restarted.upload_newest().await, Ok(Some(made.uploaded_url)));
    assert!(status(&restarted).warnings.is_empty());
    fetch(&bucket, None, &to).await.unwrap();
}

#[tokio::test]
async fn a_follower_uploads_once_it_leads() {
    let fixture = Fixture::new();
    let backups = fixture.start(fixture.with_bucket());
    backups.create("scheduled").await.unwrap();
    fixture.store.step_down();
    assert_eq!(backups.upload_newest().await, Ok(None));

    let cancel = CancellationToken::new();
    let task = tokio::spawn(Arc::clone(&backups).run(cancel.clone()));
    tokio::task::yield_now().await;
    fixture.store.set_term(2);
    let uploaded = async {
        while fixture.bucket().list().await.unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), uploaded).await.unwrap();
    cancel.cancel();
    task.await.unwrap();
}

/// A bucket on a server that refuses the first request.
fn bucket_with_wrong_key() -> Bucket {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        let body = "<?xml version=\"1.0\"?>\n<Error><Code>InvalidAccessKeyId</Code>\
                    <Message>No such key.</Message><RequestId>1</RequestId></Error>";
        write!(stream, "HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    });
    let variables = [
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "hunter2"),
        ("AWS_ENDPOINT_URL", &endpoint),
        ("AWS_ALLOW_HTTP", "true"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Bucket::configure("s3://bucket/prefix", variables).unwrap()
}

#[tokio::test]
async fn a_follower_reports_its_wrong_key() {
    let fixture = Fixture::new();
    fixture.store.step_down();
    let backups = fixture.start(fixture.with_bucket());
    backups.remote().unwrap().results.lock().fail("an earlier failure");
    let made = backups.create_and_upload().await.unwrap();
    assert_eq!((&*made.uploaded_url, &*made.s3_error), ("", ""));
    assert!(status(&backups).warnings.is_empty());

    let options = BackupOptions { bucket: Some(bucket_with_wrong_key()), ..fixture.options() };
    let backups = fixture.start(options);
    let error = backups.create_and_upload().await.unwrap().s3_error;
    assert!(error.contains("s3://bucket/prefix: No such key (InvalidAccessKeyId);"), "{error}");
    assert!(status(&backups).warnings[0].contains("InvalidAccessKeyId"));
}
