use quorate_encryption::{ACTIVE_KEY, sealed_with};
use quorate_registry::RegistryOptions;
use quorate_store::{KeyValue, MemoryStore, NEWEST_VERSION, SERVING_VERSION, Store as _};
use serde_json::json;
use tempfile::TempDir;
use tokio_util::sync::DropGuard;

use super::super::name::BackupName;
use super::super::{BackupOptions, testing};
use super::*;

const URL: &str = "s3://bucket/cluster";
const SECRET_KEY: &str = "a-secret-key";

struct Fixture {
    store: Arc<MemoryStore>,
    settings: Arc<BackupSettings>,
    cancel: CancellationToken,
    directory: TempDir,
    _guard: DropGuard,
}

impl Fixture {
    /// An encrypted cluster, whose master has `--backup-url=s3://bucket/prefix` if `has_flag`.
    async fn new(version: u32, has_flag: bool) -> Self {
        let (store, cancel) = (MemoryStore::at_version(version), CancellationToken::new());
        let keys = Keys::from_text(&Keys::generate().unwrap()).unwrap();
        let options = RegistryOptions { keys: keys.clone(), ..RegistryOptions::default() };
        let registry = Registry::start(store.clone(), options, cancel.clone());
        registry.wait_synced(Duration::from_secs(60)).await.unwrap();
        Box::pin(registry.ensure_system_objects(None)).await.unwrap();
        store.txn(TxnRequest::put(ACTIVE_KEY, keys.ids().remove(0))).await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let objects = Arc::new(object_store::memory::InMemory::new());
        let bucket = has_flag.then(|| Bucket::for_tests(objects));
        let options = BackupOptions { bucket, ..testing::options(&store, directory.path()) };
        let backups = Backups::new(store.clone(), options);
        let settings = BackupSettings::new(store.clone(), registry, keys, backups);
        let guard = cancel.clone().drop_guard();
        let fixture = Self { store, settings, cancel, directory, _guard: guard };
        let config = json!({
            "apiVersion": "quorate.dev/v1", "kind": "ClusterConfig", "metadata": {"name": NAME},
        });
        fixture.add(config).await;
        fixture
    }

    async fn add(&self, object: serde_json::Value) {
        let registry = &self.settings.registry;
        Box::pin(registry.create(object, &WriteOptions::default())).await.unwrap();
        registry.sync_cache(Consistency::Linearizable).await.unwrap();
    }

    async fn enable(&self, url: &str, id: &str) -> Result<v1::SetDestinationResponse> {
        let key = v1::S3Key {
            access_key_id: id.into(),
            secret_access_key: SECRET_KEY.into(),
            session_token: None,
        };
        // Nothing is sent there, because these tests upload nothing.
        let endpoint = Some("http://127.0.0.1:9".into());
        let wanted =
            v1::BackupDestination { url: url.into(), endpoint, region: None, key: Some(key) };
        Box::pin(self.settings.set(Some(wanted))).await
    }

    async fn records(&self) -> Vec<KeyValue> {
        let request = RangeRequest::new(KeyRange::prefix(BACKUP_KEYS_PREFIX));
        self.store.range(request, Consistency::Linearizable).await.unwrap().kvs
    }

    fn status(&self) -> v1::StatusResponse {
        let flag = self.settings.backups.from_flag.iter();
        let options = flag.map(|remote| format!("--backup-url={}", remote.url)).collect();
        let mut status = v1::StatusResponse { options, ..Default::default() };
        self.settings.backups.report(&mut status);
        self.settings.report(&mut status);
        status
    }
}

#[tokio::test]
async fn the_key_is_encrypted_and_goes_with_its_destination() {
    let fixture = Fixture::new(NEWEST_VERSION, false).await;
    assert_eq!(fixture.enable("s3://old", "id").await.unwrap().previous_url, None);
    assert_eq!(fixture.enable(URL, "id").await.unwrap().previous_url.unwrap(), "s3://old");
    let records = fixture.records().await;
    assert!(records.len() == 1 && sealed_with(&records[0].value).is_some());
    let all = fixture.store.range(RangeRequest::new(KeyRange::all()), Consistency::Linearizable);
    for record in all.await.unwrap().kvs {
        assert!(!String::from_utf8_lossy(&record.value).contains(SECRET_KEY));
    }
    assert_eq!(fixture.status().options, [format!("--backup-url={URL}")]);
    assert!(fixture.settings.backups.s3_variables().is_empty(), "a join hands out the key");

    assert_eq!(fixture.settings.set(None).await.unwrap().previous_url.unwrap(), URL);
    assert!(fixture.records().await.is_empty());
    assert_eq!(fixture.status().last_uploaded_backup, None);
}

#[tokio::test]
async fn a_refused_change_writes_nothing() {
    let old = Fixture::new(SERVING_VERSION, false).await;
    assert!(old.enable(URL, "id").await.unwrap_err().to_string().contains("upgrade finalize"));
    assert!(old.records().await.is_empty());

    let fixture = Fixture::new(NEWEST_VERSION, false).await;
    fixture.enable(URL, "id").await.unwrap();
    let before = fixture.records().await;
    for (url, id, expected) in [
        ("/backups", "id", "s3://BUCKET/PREFIX"),
        ("s3://bucket/a b", "id", "spec.backup.url"),
        (URL, "", ACCESS_KEY),
        (URL, "id\r", ACCESS_KEY),
    ] {
        let error = fixture.enable(url, id).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    fixture.store.txn(TxnRequest::delete(KeyRange::single(ACTIVE_KEY))).await.unwrap();
    assert!(fixture.enable(URL, "new").await.unwrap_err().to_string().contains("plain text"));
    assert_eq!(fixture.records().await, before);
}

#[tokio::test]
async fn an_edit_cannot_take_the_key_to_another_server() {
    let fixture = Fixture::new(NEWEST_VERSION, false).await;
    fixture.enable(URL, "id").await.unwrap();
    tokio::spawn(Arc::clone(&fixture.settings).run(fixture.cancel.clone()));
    tokio::task::yield_now().await;
    let mut configured = fixture.settings.backups.configured.subscribe();
    let endpoint = Some("http://127.0.0.2:9".to_owned());
    let (spec, options) =
        (BackupSpec { url: URL.into(), endpoint, region: None }, WriteOptions::default());
    Box::pin(replace_spec(&fixture.settings.registry, Some(&spec), &options)).await.unwrap();
    tokio::time::timeout(Duration::from_secs(60), configured.changed()).await.unwrap().unwrap();
    assert!(fixture.status().warnings[0].contains("no S3 key for s3://bucket/cluster"));
}

#[tokio::test]
async fn a_destination_that_an_edit_removed_is_reported_until_it_is_disabled() {
    let fixture = Fixture::new(NEWEST_VERSION, false).await;
    fixture.enable(URL, "id").await.unwrap();
    let options = WriteOptions::default();
    Box::pin(replace_spec(&fixture.settings.registry, None, &options)).await.unwrap();
    fixture.settings.refresh(Consistency::Linearizable).await.unwrap();
    assert!(fixture.status().warnings[0].contains("has no spec.backup"));
    fixture.settings.set(None).await.unwrap();
    assert!(fixture.status().warnings.is_empty());
}

#[tokio::test]
async fn a_running_copy_is_reported_and_a_lost_cluster_is_not() {
    let fixture = Fixture::new(NEWEST_VERSION, false).await;
    let backups = &fixture.settings.backups;
    let objects = Arc::new(object_store::memory::InMemory::new());
    let bucket = Bucket::for_tests(objects.clone());
    backups.configure(Some(Remote::new(URL.into(), Ok(Bucket::for_tests(objects)), 1)));
    for (year, is_shared) in [(2000, false), (2999, true)] {
        let file = backups.create("manual").await.unwrap();
        let name = format!("{year}0101T000000.000Z_other_m1_r1_manual.snapshot");
        bucket.store(&file, &BackupName::parse(&name).unwrap(), false).await.unwrap();
        for _ in 0..3 {
            fixture.store.txn(TxnRequest::put("key", "value")).await.unwrap();
            assert_eq!(backups.create_and_upload().await.unwrap().s3_error, "");
        }
        let warnings = fixture.status().warnings;
        assert_eq!(warnings.iter().any(|text| text.contains("another cluster")), is_shared);
    }
    let kept = bucket.list().await.unwrap();
    assert_eq!(kept.iter().filter(|stored| stored.name.cluster == "other").count(), 2);
}

#[tokio::test]
async fn an_overridden_flag_is_reported_and_returns() {
    let fixture = Fixture::new(NEWEST_VERSION, true).await;
    fixture.enable(URL, "id").await.unwrap();
    let status = fixture.status();
    assert_eq!(status.options, [format!("--backup-url={URL}")]);
    assert!(status.ignored_options[0].starts_with("--backup-url=s3://bucket/prefix is ignored"));

    fixture.settings.set(None).await.unwrap();
    assert!(fixture.status().ignored_options.is_empty());
    let made = fixture.settings.backups.create_and_upload().await.unwrap();
    assert!(made.uploaded_url.starts_with("s3://bucket/prefix/"));
}

#[tokio::test]
async fn a_key_that_nodes_receive_is_reported() {
    let fixture = Fixture::new(NEWEST_VERSION, false).await;
    assert!(!fixture.enable(URL, "volumes").await.unwrap().shares_volume_key);
    let (namespace, name) = volume_backup::SECRET;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": namespace},
        "stringData": {ACCESS_KEY: "volumes"},
    });
    fixture.add(secret).await;
    assert!(fixture.status().warnings[0].contains("which nodes receive"));
    assert!(fixture.enable(URL, "volumes").await.unwrap().shares_volume_key);
    assert!(!fixture.enable(URL, "own").await.unwrap().shares_volume_key);
    assert!(fixture.status().warnings.is_empty());
}

#[tokio::test]
async fn a_snapshot_names_its_destination_and_a_rehearsal_forgets_it() {
    let fixture = Fixture::new(NEWEST_VERSION, false).await;
    let BackupSettings { store, registry, backups, .. } = &*fixture.settings;
    fixture.enable(URL, "id").await.unwrap();
    let file = std::fs::File::open(backups.create("manual").await.unwrap()).unwrap();
    assert_eq!(crate::restore::inspect(file, None).unwrap().backup_url.unwrap(), URL);

    let data_dir = fixture.directory.path();
    for (marker, is_kept) in [("restore-volumes", true), ("rehearsal", false)] {
        std::fs::write(data_dir.join(marker), "").unwrap();
        crate::restore::finish_rebuild(data_dir, store, registry, |_| false).await;
        fixture.settings.refresh(Consistency::Linearizable).await.unwrap();
        assert_eq!(backups.remote().is_some(), is_kept);
        assert_eq!(fixture.records().await.len(), usize::from(is_kept));
    }
}
