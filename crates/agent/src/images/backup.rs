//! Image backups: one restic snapshot for each image, which holds its blobs.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use quorate_objects::pushed_image::backup::{Action, CHECK_PARTS, Task};
use quorate_objects::pushed_image::{Blob, Digest};
use quorate_proto::v1;
use quorate_restic::{LONG, Listing, Restic, ResticError, Snapshot};

use super::blob::BlobReader;
use super::{BlobStore, StoreError, blocking};

/// Why a task on image backups failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Restic(#[from] ResticError),
    #[error("{0} has no complete backup of the image; push it again")]
    NotFound(String),
    #[error("the destination is read-only; see `quorate volume configure --read-only=false`")]
    ReadOnly,
    #[error("{1}; if {0} is damaged, move it away, and the images are backed up again")]
    Check(String, Box<ResticError>),
}

pub async fn run(store: Arc<BlobStore>, task: Task) -> Result<v1::ImageStoreReply, BackupError> {
    let restic = Restic::new(&task.repository);
    let off_cluster = restic.check_destination().await?;
    let mut reply = v1::ImageStoreReply { off_cluster, ..Default::default() };
    let all = Box::pin(restic.list()).await?;
    let cluster = task.cluster.as_str();
    match task.action {
        Action::Check { part } => {
            let subset = format!("--read-data-subset={}/{CHECK_PARTS}", part % CHECK_PARTS + 1);
            if all.id.is_some() {
                let checked =
                    restic.run("check", &["--quiet", "--no-lock", &subset], None, LONG).await;
                let location = task.repository.location();
                checked.map_err(|error| BackupError::Check(location, Box::new(error)))?;
            }
            let image = |one: &Snapshot| one.tag("image").map(str::to_owned);
            reply.backups = all.snapshots.iter().filter_map(image).collect();
            reply.own_backups =
                tagged(&all, "cluster", cluster).into_iter().filter_map(image).collect();
        }
        Action::Save { scope, image, read_only } => {
            if find(restic, &all, &image).await?.is_some() {
                return Ok(reply);
            }
            if read_only {
                return Err(BackupError::ReadOnly);
            }
            if all.id.is_none() {
                Box::pin(restic.list_or_init()).await?;
            }
            Box::pin(save(restic, store, scope, &image, cluster)).await?;
        }
        Action::Restore { scope, image } => {
            let Some((id, bytes)) = find(restic, &all, &image).await? else {
                all.require_intact()?;
                return Err(BackupError::NotFound(task.repository.location()));
            };
            let owner = Arc::clone(&store);
            let staging = blocking(move || Ok(tempfile::tempdir_in(owner.incoming()?)?)).await?;
            let reserved =
                store.disk.reserve(staging.path(), bytes).await.map_err(StoreError::from)?;
            let target = format!("--target={}", staging.path().display());
            restic.run("restore", &["--quiet", "--no-lock", &target, &id], None, LONG).await?;
            drop(reserved);
            blocking(move || import(&store, &scope, &image, staging.path())).await?;
        }
        Action::Forget { images } => {
            let mut own = tagged(&all, "cluster", cluster);
            own.retain(|one| images.iter().any(|image| one.tag("image") == Some(image.as_str())));
            let ids: Vec<&str> = own.iter().map(|one| one.id.as_str()).collect();
            restic.forget(&ids, true).await?;
        }
    }
    Ok(reply)
}

fn tagged<'a>(all: &'a Listing, name: &str, value: &str) -> Vec<&'a Snapshot> {
    all.snapshots.iter().filter(|one| one.tag(name) == Some(value)).collect()
}

/// The ID and the size of a snapshot that has all bytes of the image. restic also saves one when
/// files are unreadable or vanish.
async fn find(
    restic: Restic<'_>,
    all: &Listing,
    image: &Digest,
) -> Result<Option<(String, u64)>, ResticError> {
    for one in tagged(all, "image", image.as_str()) {
        let bytes = restic.size("restore-size", &[one.id.as_str()]).await?;
        if one.tag("bytes") == Some(bytes.to_string().as_str()) {
            return Ok(Some((one.id.clone(), bytes)));
        }
    }
    Ok(None)
}

async fn save(
    restic: Restic<'_>,
    store: Arc<BlobStore>,
    scope: String,
    image: &Digest,
    cluster: &str,
) -> Result<(), BackupError> {
    let digest = image.clone();
    let verify = move || -> Result<_, StoreError> {
        let (mut names, mut bytes) = (Vec::new(), 0_u64);
        for blob in store.config(&scope, &digest)?.blobs(&digest) {
            names.push(blob.to_string());
            let mut reader = store.reader(&scope, blob)?;
            while reader.read()?.is_some() {}
            bytes += reader.bytes;
        }
        Ok((File::open(store.directory(&scope)?)?, names, bytes))
    };
    let (directory, names, bytes) = blocking(verify).await?;
    let tags = format!("--tag=image={image},bytes={bytes},cluster={cluster}");
    let mut arguments = vec!["--quiet", "--force", "--host=quorate", tags.as_str()];
    arguments.extend(names.iter().map(String::as_str));
    restic.run("backup", &arguments, Some(&directory), LONG).await?;
    let all = Box::pin(restic.list()).await?;
    find(restic, &all, image).await?.ok_or(ResticError::Unproven("backup"))?;
    Ok(())
}

/// Moves the blobs that the store lacks into it, which verifies them.
fn import(store: &BlobStore, scope: &str, image: &Digest, from: &Path) -> Result<(), StoreError> {
    let take = |blob: Blob| -> Result<(), StoreError> {
        if !store.stat(scope, &BTreeSet::from([blob.clone()]))?.is_empty() {
            return Ok(());
        }
        let path = from.join(blob.to_string());
        if !fs::symlink_metadata(&path).is_ok_and(|found| found.is_file()) {
            return Err(StoreError::Missing(blob.digest().clone()));
        }
        let mut reader = BlobReader::open(path.clone(), blob.clone())?;
        let mut writer = store.writer(scope, blob)?;
        while let Some(chunk) = reader.read()? {
            writer.write(&chunk)?;
        }
        fs::remove_file(path)?;
        writer.commit()
    };
    take(Blob::Config(image.clone()))?;
    store.config(scope, image)?.blobs(image).into_iter().try_for_each(take)
}
