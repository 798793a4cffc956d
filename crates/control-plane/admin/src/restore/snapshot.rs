//! Snapshot reading: verifies a snapshot file, and extracts its settings and its current values.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::time::Duration;

use futures::StreamExt as _;
use quorate_encryption::{ACTIVE_KEY, EncryptionError, Keys, is_protected, sealed_with};
use quorate_objects::{kinds, volume_backup};
use quorate_registry::ObjectKey;
use quorate_store::{ClusterVersion, KeyValue, Revision, scan_snapshot_file};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::scope::{self, POD_CIDR, SERVICE_CIDR, Values};
use super::{Upload, task_failed};
use crate::backup::{config_key, spec_of};
use crate::chunk_reader::ChunkReader;
use crate::{AdminError, Result};

/// The leader holds a snapshot's values in memory, up to this many bytes.
const MAX_VALUE_BYTES: usize = 1 << 30;
/// A client that sends nothing for this long has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Limit on the whole upload.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(1_800);

/// The settings of the cluster that a snapshot was taken from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotContents {
    pub revision: Revision,
    pub cluster_version: ClusterVersion,
    /// The incarnation of the cluster, if it is recorded.
    pub incarnation: Option<u64>,
    /// The pod CIDR, if it is recorded.
    pub pod_cidr: Option<String>,
    /// The Service CIDR, if it is recorded.
    pub service_cidr: Option<String>,
    /// IDs of the encryption keys that a cluster made from it needs.
    pub key_ids: BTreeSet<String>,
    /// ID of the key that seals new values.
    pub active_key: Option<String>,
    /// Whether the cluster had a destination for volume backups.
    pub has_volume_backups: bool,
    /// The destination of cluster backups in its ClusterConfig.
    pub backup_url: Option<String>,
}

pub(super) struct Snapshot {
    pub contents: SnapshotContents,
    /// The values that a restore rolls back to.
    pub values: Values,
}

/// Verifies a snapshot file and returns its settings. With `keys`, also checks that every encrypted
/// value opens. Blocks.
///
/// # Errors
/// When the file is damaged or of a newer release, or a value does not open.
pub fn inspect(from: impl Read, keys: Option<&Keys>) -> Result<SnapshotContents> {
    let mut failure = None;
    let contents = scan(from, |kv| {
        if let Some(keys) = keys.filter(|_| failure.is_none() && is_protected(&kv.key)) {
            failure = keys.open(&kv.key, &kv.value).err();
        }
        Ok(())
    })?;
    // Only now, because a damaged file is the better explanation.
    failure.map_or(Ok(contents), |error| Err(cannot_open(error)))
}

fn scan(
    from: impl Read,
    mut visit: impl FnMut(KeyValue) -> io::Result<()>,
) -> Result<SnapshotContents> {
    let mut contents = SnapshotContents::default();
    let (namespace, name) = volume_backup::SECRET;
    let destination = ObjectKey::new(&kinds::SECRET, namespace, name).store_key();
    let config = config_key();
    let header = scan_snapshot_file(from, |kv| {
        contents.has_volume_backups |= kv.key == destination;
        let text = || Some(String::from_utf8_lossy(&kv.value).into_owned());
        if kv.key == POD_CIDR {
            contents.pod_cidr = text();
        } else if kv.key == SERVICE_CIDR {
            contents.service_cidr = text();
        } else if kv.key == config {
            contents.backup_url = spec_of(&kv.value).map(|spec| spec.url);
        } else if kv.key == ACTIVE_KEY {
            contents.active_key = text();
            contents.key_ids.extend(text());
        } else if is_protected(&kv.key) {
            contents.key_ids.extend(sealed_with(&kv.value));
        }
        visit(kv)
    });
    let header = header.map_err(|error| AdminError::Invalid(error.to_string()))?;
    Ok(SnapshotContents {
        revision: header.revision,
        cluster_version: header.cluster_version,
        incarnation: header.incarnation,
        ..contents
    })
}

/// Receives, verifies and decrypts a snapshot. Its history is not kept, and nothing goes to disk.
pub(super) async fn receive(mut upload: Upload, keys: &Keys) -> Result<Snapshot> {
    let (sender, chunks) = mpsc::channel(4);
    let reader = ChunkReader::new(chunks);
    let reading = quorate_host::spawn_blocking(move || read(reader));
    let deadline = Instant::now() + UPLOAD_TIMEOUT;
    loop {
        let next = timeout_at(deadline.min(Instant::now() + STALL_TIMEOUT), upload.next()).await;
        let timed_out = |_| AdminError::Invalid("the snapshot upload timed out".into());
        let Some(chunk) = next.map_err(timed_out)?.transpose()? else { break };
        // If the reader has stopped, its result says why.
        if sender.send(Ok(chunk)).await.is_err() {
            break;
        }
    }
    drop(sender);
    let mut snapshot = reading.await.map_err(task_failed)??;
    let protected = snapshot.values.iter().filter(|(key, _)| is_protected(key));
    let needed: BTreeSet<String> = protected.filter_map(|(_, value)| sealed_with(value)).collect();
    for id in &needed {
        keys.require(id).await.map_err(|error| {
            AdminError::Precondition(format!(
                "cannot decrypt the snapshot on the leader: {error}. Add the key's line to the \
                 leader's keys without removing any other; no restart is needed"
            ))
        })?;
    }
    let keys = keys.clone();
    let decrypt = move || -> Result<Snapshot> {
        for (key, value) in snapshot.values.iter_mut().filter(|(key, _)| is_protected(key)) {
            let plain = keys.open(key, value).map_err(cannot_open)?.into_owned();
            *value = plain.into();
        }
        Ok(snapshot)
    };
    quorate_host::spawn_blocking(decrypt).await.map_err(task_failed)?
}

fn read(from: impl Read) -> Result<Snapshot> {
    let (kept, mut values, mut bytes) = (scope::kept(), Values::new(), 0);
    let catalogs = scope::catalogs();
    let contents = scan(from, |kv| {
        if kv.lease != 0 || !(scope::is_restored(&kept, &kv.key) || catalogs.contains(&kv.key)) {
            return Ok(());
        }
        bytes += kv.key.len() + kv.value.len();
        if bytes > MAX_VALUE_BYTES {
            return Err(io::Error::other(format!(
                "the snapshot holds more than {} MiB of keys and values, too much to restore in \
                 place; use `quorate init --from-snapshot`",
                MAX_VALUE_BYTES >> 20
            )));
        }
        values.insert(kv.key, kv.value);
        Ok(())
    })?;
    Ok(Snapshot { contents, values })
}

fn cannot_open(error: EncryptionError) -> AdminError {
    AdminError::Precondition(format!("cannot decrypt the snapshot: {error}"))
}
