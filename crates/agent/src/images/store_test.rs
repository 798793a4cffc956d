use std::io::{Read as _, Write as _};

use flate2::Compression;
use flate2::write::GzEncoder;
use futures::TryStreamExt as _;
use quorate_objects::pushed_image::backup::{Action, Task};
use quorate_objects::volume_backup::Repository;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::*;
use crate::images::archive;
use crate::images::backup::{self, BackupError};

fn digest_of(content: &[u8]) -> Digest {
    Digest::from_hash(digest(&SHA256, content).as_ref())
}

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn put(store: &BlobStore, scope: &str, blob: Blob, data: &[u8]) -> Result<(), StoreError> {
    let mut writer = store.writer(scope, blob)?;
    data.chunks(7).try_for_each(|chunk| writer.write(chunk))?;
    writer.commit()
}

/// Stores an image with these layers in the scope "a", and returns its digest.
fn put_image(store: &BlobStore, layers: &[&str]) -> Digest {
    let ids: Vec<Digest> = layers.iter().map(|layer| digest_of(layer.as_bytes())).collect();
    for (id, layer) in ids.iter().zip(layers) {
        put(store, "a", Blob::Layer(id.clone()), &gzip(layer.as_bytes())).unwrap();
    }
    let config = json!({"architecture": "amd64", "os": "linux", "rootfs": {"diff_ids": ids}});
    let config = config.to_string().into_bytes();
    put(store, "a", Blob::Config(digest_of(&config)), &config).unwrap();
    digest_of(&config)
}

fn complete(store: &BlobStore, image: &Digest, now: Instant) -> bool {
    let wanted =
        v1::ScopeImages { scope: "a".into(), digests: vec![image.to_string()], everything: false };
    !store.retain(&[wanted], now).unwrap()[0].digests.is_empty()
}

fn layer(content: &str) -> BTreeSet<Blob> {
    BTreeSet::from([Blob::Layer(digest_of(content.as_bytes()))])
}

#[tokio::test]
async fn backup_restores_and_shows_damage() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(BlobStore::open(dir.path(), Arc::default()));
    let image = put_image(&store, &["one", "two"]);
    let run = |cluster: &str, action| {
        let (root, name) = (dir.path().display().to_string(), "backups".to_owned());
        let repository =
            Repository { root, name, password: "secret".into(), environment: [].into() };
        Box::pin(backup::run(
            Arc::clone(&store),
            Task { repository, cluster: cluster.into(), action },
        ))
    };
    let save = |read_only| Action::Save { scope: "a".into(), image: image.clone(), read_only };
    assert!(matches!(run("old", save(true)).await, Err(BackupError::ReadOnly)));
    assert!(!dir.path().join("backups").exists());
    run("old", save(false)).await.unwrap();

    fs::remove_dir_all(dir.path().join(DIRECTORY)).unwrap();
    run("new", Action::Forget { images: vec![image.clone()] }).await.unwrap();
    run("new", Action::Restore { scope: "a".into(), image: image.clone() }).await.unwrap();
    assert!(complete(&store, &image, Instant::now()));

    for index in entries(&dir.path().join("backups/index")).unwrap() {
        fs::remove_file(index).unwrap();
    }
    assert!(matches!(run("new", Action::Check { part: 0 }).await, Err(BackupError::Check(..))));
}

#[test]
fn refuses_data_that_does_not_match() {
    let dir = tempfile::tempdir().unwrap();
    let store = BlobStore::open(dir.path(), Arc::default());
    let good = gzip(b"layer");
    let trailing = [good.as_slice(), b"more bytes after it"].concat();
    let truncated = good[..good.len() - 1].to_vec();
    for bad in [gzip(b"other"), b"layer".to_vec(), Vec::new(), truncated, trailing] {
        let written = put(&store, "a", Blob::Layer(digest_of(b"layer")), &bad);
        assert!(matches!(written, Err(StoreError::Mismatch { .. })), "{bad:?}: {written:?}");
    }
    assert!(store.stat("a", &layer("layer")).unwrap().is_empty());
    assert!(entries(&store.incoming().unwrap()).unwrap().is_empty());
}

#[test]
fn scopes_share_no_blobs() {
    let dir = tempfile::tempdir().unwrap();
    let store = BlobStore::open(dir.path(), Arc::default());
    put_image(&store, &["secret"]);
    assert_eq!(store.stat("a", &layer("secret")).unwrap().len(), 1);
    assert!(store.stat("b", &layer("secret")).unwrap().is_empty());
    assert!(matches!(store.stat("b/../a", &layer("secret")), Err(StoreError::Invalid(_))));
}

#[test]
fn collects_unwanted_blobs_after_grace() {
    let dir = tempfile::tempdir().unwrap();
    let store = BlobStore::open(dir.path(), Arc::default());
    let (old, new) = (put_image(&store, &["base", "old", "asked"]), put_image(&store, &["base"]));
    let start = Instant::now();
    assert!(complete(&store, &new, start));
    store.stat("a", &layer("asked")).unwrap();
    assert!(complete(&store, &new, start + GRACE));
    assert!(store.stat("a", &layer("old")).unwrap().is_empty());
    assert_eq!(store.stat("a", &layer("asked")).unwrap().len(), 1);
    assert!(!complete(&store, &old, start + GRACE));
}

#[tokio::test]
async fn corrupt_blob_is_deleted_when_read() {
    let dir = tempfile::tempdir().unwrap();
    let store = BlobStore::open(dir.path(), Arc::default());
    let image = put_image(&store, &["layer"]);
    let blob = Blob::Layer(digest_of(b"layer"));
    fs::write(store.directory("a").unwrap().join(blob.to_string()), gzip(b"rot")).unwrap();
    let read: Result<Vec<_>, _> =
        store.reader("a", blob).unwrap().into_chunks().try_collect().await;
    assert!(matches!(read, Err(StoreError::Mismatch { .. })));
    assert!(!complete(&store, &image, Instant::now()));
}

#[tokio::test]
async fn archive_lists_repeated_layer_but_holds_it_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = BlobStore::open(dir.path(), Arc::default());
    let image = put_image(&store, &["one", "two", "one"]);
    let chunks: Vec<_> =
        archive::open(&store, "a", &image, "x:1").unwrap().try_collect().await.unwrap();
    let bytes = chunks.concat();
    let mut files = HashMap::new();
    for entry in tar::Archive::new(bytes.as_slice()).entries().unwrap() {
        let (mut entry, mut content) = (entry.unwrap(), Vec::new());
        entry.read_to_end(&mut content).unwrap();
        assert!(files.insert(entry.path().unwrap().display().to_string(), content).is_none());
    }
    let manifest: Value = serde_json::from_slice(&files["manifest.json"]).unwrap();
    assert_eq!((files.len(), &manifest[0]["RepoTags"]), (4, &json!(["x:1"])));
    assert_eq!(files[manifest[0]["Layers"][2].as_str().unwrap()], gzip(b"one"));
}

#[test]
fn footprint_is_the_unpacked_size() {
    let dir = tempfile::tempdir().unwrap();
    let store = BlobStore::open(dir.path(), Arc::default());
    let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(1 << 20);
    builder.append_data(&mut header, "zeros", io::repeat(0).take(1 << 20)).unwrap();
    let zeros = String::from_utf8(builder.into_inner().unwrap()).unwrap();
    let measure =
        |layers: &[&str]| store.footprint("a", &put_image(&store, layers), &HostInfo::default());
    assert_eq!(measure(&[zeros.as_str(); 2]).unwrap().bytes >> 20, 2);
    assert!(matches!(measure(&["z".repeat(512).as_str()]), Err(StoreError::Invalid(_))));
}

#[test]
fn blobs_keep_the_reserve() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Reservations::new(vec![(dir.path().into(), Footprint::of_bytes(u64::MAX))]);
    let store = BlobStore::open(dir.path(), Arc::new(disk));
    let written = put(&store, "a", Blob::Layer(digest_of(b"x")), &gzip(b"x"));
    assert!(matches!(written, Err(StoreError::NoSpace(_))));
}
