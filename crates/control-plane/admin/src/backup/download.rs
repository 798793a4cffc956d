//! Backup download from S3, and a check of S3 settings. Neither needs a cluster.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use futures::StreamExt as _;
use tokio::fs::{File, OpenOptions};
use tokio::io::AsyncWriteExt as _;

use super::Bucket;
use super::name::{BackupName, EXTENSION, Stored};
use super::upload::check_file;
use crate::{AdminError, Result};

/// Downloads the backup at `s3://BUCKET/PREFIX/NAME`, or the newest below `s3://BUCKET/PREFIX`, to
/// a new file, verifies its checksum, and describes what it did. `variables` are the `AWS_*` ones.
///
/// # Errors
/// When the file exists, S3 fails or has no such backup, or the backup is damaged.
pub async fn download(
    url: String,
    to: PathBuf,
    variables: Vec<(String, String)>,
) -> Result<String> {
    let (prefix, name) = match url.rsplit_once('/') {
        Some((prefix, name)) if name.ends_with(EXTENSION) => (prefix, Some(name)),
        _ => (url.as_str(), None),
    };
    let bucket = Bucket::configure(prefix, variables).map_err(AdminError::Invalid)?;
    Box::pin(fetch(&bucket, name, &to)).await.map_err(AdminError::Failed)
}

/// Checks that a master with these `AWS_*` variables can list `s3://BUCKET/PREFIX`.
///
/// # Errors
/// When the URL or a variable is malformed, or S3 fails.
pub async fn check_bucket(url: String, variables: Vec<(String, String)>) -> Result<()> {
    let bucket = Bucket::configure(&url, variables).map_err(AdminError::Invalid)?;
    Box::pin(bucket.list()).await.map(drop).map_err(AdminError::Failed)
}

pub(super) async fn fetch(
    bucket: &Bucket,
    name: Option<&str>,
    to: &Path,
) -> Result<String, String> {
    if to.symlink_metadata().is_ok() {
        return Err(format!("{} already exists; choose another file name", to.display()));
    }
    let (name, others) = match name {
        Some(name) => (name.to_owned(), Vec::new()),
        None => {
            let mut newest = newest_of_each_cluster(bucket.list().await?);
            let none = || format!("there are no backups in {}; check the prefix", bucket.url());
            (newest.pop().ok_or_else(none)?.to_string(), newest)
        }
    };
    let partial = to.with_added_extension("partial");
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial).await;
    let file = file.map_err(|error| unwritable(&partial, &error))?;
    let received = receive(bucket, &name, file, &partial).await.and_then(|bytes| {
        std::fs::rename(&partial, to).map(|()| bytes).map_err(|error| unwritable(to, &error))
    });
    if received.is_err() {
        // The first error is the one to report.
        let _ = std::fs::remove_file(&partial);
    }
    let (url, bytes) = (bucket.url_of(&name), received?);
    let mut lines = vec![format!("downloaded {url} to {} ({bytes} bytes)", to.display())];
    for other in others {
        lines.push(format!("the prefix also holds another cluster's: {}", bucket.url_of(&other)));
    }
    Ok(lines.join("\n"))
}

/// The last backup of each cluster in `sorted`, by time: revisions compare only within a cluster.
fn newest_of_each_cluster(sorted: Vec<Stored>) -> Vec<BackupName> {
    let mut by_cluster = BTreeMap::new();
    for Stored { name, .. } in sorted {
        by_cluster.insert(name.cluster.clone(), name);
    }
    let mut newest: Vec<BackupName> = by_cluster.into_values().collect();
    newest.sort_by_key(|name| name.time);
    newest
}

async fn receive(bucket: &Bucket, name: &str, mut file: File, path: &Path) -> Result<u64, String> {
    let (mut chunks, mut bytes) = (bucket.read(name).await?, 0);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| bucket.request_failed("read from", &error))?;
        bytes += chunk.len() as u64;
        file.write_all(&chunk).await.map_err(|error| unwritable(path, &error))?;
    }
    file.flush().await.map_err(|error| unwritable(path, &error))?;
    file.sync_all().await.map_err(|error| unwritable(path, &error))?;
    let checked = check_file(path.to_owned()).await;
    let url = bucket.url_of(&name);
    checked.map_err(|error| format!("cannot use {url}: {error}; try an older backup"))?;
    Ok(bytes)
}

fn unwritable(path: &Path, error: &io::Error) -> String {
    let hint = match error.kind() {
        io::ErrorKind::AlreadyExists => "; delete it unless another download is running",
        _ => "",
    };
    format!("cannot write {}: {error}{hint}", path.display())
}
