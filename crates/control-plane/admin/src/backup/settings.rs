//! The cluster's destination of backups: `spec.backup` of the ClusterConfig, and its S3 key.
//!
//! The key is an encrypted store record and not a Secret, so no pod can name it and no API returns
//! it. The record's name has the endpoint and the bucket. An edit of the ClusterConfig therefore cannot
//! send the key or the backups elsewhere, and an interrupted change leaves the old destination its key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use k8s_openapi::api::core::v1::Secret;
use prost::Message as _;
use quorate_encryption::{BACKUP_KEYS_PREFIX, Keys};
use quorate_health::Subject;
use quorate_health::control_plane::{codes, own};
use quorate_objects::own::cluster_config::{self, BackupSpec, ClusterConfig, NAME};
use quorate_objects::{kinds, volume_backup};
use quorate_proto::v1;
use quorate_registry::{ObjectKey, Registry, Sealer, WriteOptions};
use quorate_store::{
    Consistency, Feature, KeyRange, RangeRequest, Revision, SharedStore, TxnRequest, WatchRequest,
};
use tokio_util::sync::CancellationToken;

use super::remote::Remote;
use super::{Backups, Bucket};
use crate::{AdminError, Result};

const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
/// Session tokens are the longest values, with a few kilobytes.
const MAX_KEY_BYTES: usize = 16 << 10;
const TEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A missing encryption key may be added, which no watch shows.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const REMEDY: &str = "check the bucket, its permissions and the AWS_* variables, and run `quorate \
                      backup enable` again";

/// Changes the cluster's destination, and makes this master's [`Backups`] follow it.
pub struct BackupSettings {
    store: SharedStore,
    registry: Registry,
    sealer: Sealer,
    backups: Arc<Backups>,
    /// Held from reading the destination until it is in effect, so that no older one replaces it.
    refreshing: tokio::sync::Mutex<()>,
    /// A key is stored without a destination, as after a `kubectl replace` of the ClusterConfig.
    has_unused_key: AtomicBool,
}

impl BackupSettings {
    /// `keys` must be those of the registry.
    #[must_use]
    pub fn new(
        store: SharedStore,
        registry: Registry,
        keys: Keys,
        backups: Arc<Backups>,
    ) -> Arc<Self> {
        let sealer = Sealer::new(Arc::clone(&store), keys);
        let refreshing = tokio::sync::Mutex::default();
        let has_unused_key = AtomicBool::default();
        Arc::new(Self { store, registry, sealer, backups, refreshing, has_unused_key })
    }

    /// Tries from this master everything that uploads need. Changes no setting.
    ///
    /// # Errors
    /// When the destination is malformed. A failure of S3 is reported in the response.
    pub async fn test(&self, wanted: v1::BackupDestination) -> Result<v1::TestDestinationResponse> {
        let (spec, key) = split(wanted);
        let bucket = client(&spec, &key).map_err(AdminError::Invalid)?;
        let name = format!("test_{}_{}", self.backups.cluster_tag(), self.backups.master);
        let tested = tokio::time::timeout(TEST_TIMEOUT, Box::pin(bucket.probe(&name))).await;
        let late = |_| Err(bucket.failed("use", &format!("no answer within {TEST_TIMEOUT:?}")));
        Ok(v1::TestDestinationResponse { error: tested.unwrap_or_else(late).err() })
    }

    /// Sets the destination, or removes it with all S3 keys. It is in effect on this master at once.
    ///
    /// # Errors
    /// When the destination is malformed, the cluster is not encrypted or its version is too old, or
    /// there is no quorum.
    pub async fn set(
        &self,
        wanted: Option<v1::BackupDestination>,
    ) -> Result<v1::SetDestinationResponse> {
        let previous = match wanted {
            Some(wanted) => Box::pin(self.enable(wanted)).await?,
            None => Box::pin(forget_destination(&self.store, &self.registry)).await?,
        };
        self.refresh(Consistency::Linearizable).await?;
        Ok(v1::SetDestinationResponse {
            previous_url: previous.map(|spec| spec.url),
            shares_volume_key: self.shares_volume_key(),
        })
    }

    /// Returns the previous destination.
    async fn enable(&self, wanted: v1::BackupDestination) -> Result<Option<BackupSpec>> {
        let (spec, key) = split(wanted);
        client(&spec, &key).map_err(AdminError::Invalid)?;
        let active = self.sealer.active(Consistency::Linearizable).await?;
        if !Feature::Settings.is_enabled(self.store.status().cluster_version) {
            return Err(AdminError::Precondition(format!(
                "a destination of backups needs cluster version {}; upgrade all masters, and run \
                 `quorate upgrade finalize`",
                Feature::Settings.since()
            )));
        }
        if active.id.is_none() {
            return Err(AdminError::Precondition(
                "the backups in S3 would hold Secrets in plain text; run `quorate encryption \
                 enable` first"
                    .into(),
            ));
        }
        // What the registry refuses must not replace a working key.
        let dry_run = WriteOptions { dry_run: true, ..WriteOptions::default() };
        Box::pin(replace_spec(&self.registry, Some(&spec), &dry_run)).await?;
        let name = record_name(&spec);
        let sealed = self.sealer.seal(&active, &name, key.encode_to_vec().into()).await?;
        let mut put = TxnRequest::put(name.clone(), sealed);
        put.compare.push(active.unchanged());
        if !self.store.txn(put).await?.succeeded {
            let text = "the encryption key has changed meanwhile; run the command again";
            return Err(AdminError::Precondition(text.into()));
        }
        let options = WriteOptions::default();
        let previous = Box::pin(replace_spec(&self.registry, Some(&spec), &options)).await?;
        if let Some(unused) = previous.as_ref().map(record_name).filter(|old| *old != name) {
            self.store.txn(TxnRequest::delete(KeyRange::single(unused))).await?;
        }
        Ok(previous)
    }

    /// Adds the leader's findings about the destination and its key.
    pub fn report(&self, status: &mut v1::StatusResponse) {
        if !self.backups.is_leader() {
            return;
        }
        if self.shares_volume_key() {
            let cause = "cluster backups use the S3 key of volume backups, which nodes receive";
            own::report(status, codes::BACKUP_KEY_SHARED.finding(Subject::cluster(), cause));
        }
        if self.has_unused_key.load(Ordering::Relaxed) {
            let cause = "the cluster has an S3 key for backups, but its ClusterConfig has no \
                         spec.backup, so nothing is uploaded with it";
            let finding = codes::BACKUP_DESTINATION_MISSING.finding(Subject::cluster(), cause);
            own::report(status, finding);
        }
        let configured = self.backups.configured.borrow().clone();
        if let Some(remote) = configured.filter(|remote| remote.is_shared.load(Ordering::Relaxed)) {
            let cause = format!("another cluster also uploads its backups to {}", remote.url);
            own::report(status, codes::BACKUP_PREFIX_SHARED.finding(Subject::cluster(), cause));
        }
    }

    fn shares_volume_key(&self) -> bool {
        let configured = self.backups.configured.borrow().clone();
        let Some(Ok(bucket)) = configured.as_ref().map(|remote| &remote.bucket) else {
            return false;
        };
        let (namespace, name) = volume_backup::SECRET;
        let secret = self.registry.cache().get(&kinds::SECRET, namespace, name);
        let secret = secret.and_then(|object| object.typed::<Secret>().ok());
        let id = secret.as_ref().and_then(|secret| secret.data.as_ref()?.get(ACCESS_KEY));
        id.is_some_and(|id| {
            bucket.variables().contains(&format!("{ACCESS_KEY}={}", String::from_utf8_lossy(&id.0)))
        })
    }

    /// Runs the backups and follows the destination, until `cancel`. Failures are retried.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        // First, so that nothing goes to a `--backup-url` that the cluster overrides. `follow`
        // repeats it.
        drop(self.refresh(Consistency::Serializable).await);
        let follow = async {
            loop {
                if let Err(error) = self.follow().await {
                    tracing::debug!(%error, "failed to watch the destination of backups; retrying");
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        let backups = Arc::clone(&self.backups).run(cancel.clone());
        futures::future::join(cancel.run_until_cancelled(Box::pin(follow)), backups).await;
    }

    async fn follow(&self) -> Result<()> {
        let watch = |range| self.store.watch(WatchRequest { range, ..WatchRequest::default() });
        let mut config = watch(KeyRange::single(config_key()))?;
        let mut keys = watch(KeyRange::prefix(BACKUP_KEYS_PREFIX))?;
        loop {
            self.refresh(Consistency::Serializable).await?;
            let change = async {
                loop {
                    let batch = tokio::select! {
                        batch = config.next() => batch,
                        batch = keys.next() => batch,
                    };
                    if !batch.as_ref().is_ok_and(|batch| batch.events.is_empty()) {
                        return batch;
                    }
                }
            };
            if let Ok(batch) = tokio::time::timeout(REFRESH_INTERVAL, change).await {
                batch?;
            }
        }
    }

    async fn refresh(&self, consistency: Consistency) -> Result<()> {
        let _refreshing = self.refreshing.lock().await;
        let config = self.store.range(RangeRequest::key(config_key()), consistency).await?;
        let Some(spec) = config.kvs.first().and_then(|record| spec_of(&record.value)) else {
            self.backups.configure(None);
            let keys = RangeRequest::new(KeyRange::prefix(BACKUP_KEYS_PREFIX));
            let keys = self.store.range(keys, Consistency::Serializable).await?.kvs;
            self.has_unused_key.store(!keys.is_empty(), Ordering::Relaxed);
            return Ok(());
        };
        self.has_unused_key.store(false, Ordering::Relaxed);
        let (bucket, since) = Box::pin(self.open(&spec)).await?;
        self.backups.configure(Some(Remote::new(spec.url, bucket, since)));
        Ok(())
    }

    /// The client of `spec`, and the revision at which its bucket first had a key.
    async fn open(&self, spec: &BackupSpec) -> Result<(Result<Bucket, String>, Revision)> {
        let (request, url) = (RangeRequest::key(record_name(spec)), &spec.url);
        let Some(record) = self.store.range(request, Consistency::Serializable).await?.kvs.pop()
        else {
            let text = format!("the cluster has no S3 key for {url}; run `quorate backup enable`");
            return Ok((Err(text), 0));
        };
        let plain = self.sealer.open(&record.key, record.value.clone()).await;
        let key = plain
            .map_err(|error| error.to_string())
            .and_then(|plain| v1::S3Key::decode(plain).map_err(|error| error.to_string()))
            .map_err(|error| format!("cannot read the S3 key for {url}: {error}"));
        Ok((key.and_then(|key| client(spec, &key)), record.create_revision))
    }
}

/// Removes the destination and every S3 key. Returns the destination.
pub(crate) async fn forget_destination(
    store: &SharedStore,
    registry: &Registry,
) -> Result<Option<BackupSpec>> {
    // In a rehearsal, the pods of a restored webhook cannot be running yet.
    let options = WriteOptions { skip_plugins: true, ..WriteOptions::default() };
    let previous = match Box::pin(replace_spec(registry, None, &options)).await {
        Err(AdminError::Registry(error)) if error.is_not_found() => None,
        other => other?,
    };
    store.txn(TxnRequest::delete(KeyRange::prefix(BACKUP_KEYS_PREFIX))).await?;
    Ok(previous)
}

/// Returns the previous destination.
async fn replace_spec(
    registry: &Registry,
    spec: Option<&BackupSpec>,
    options: &WriteOptions,
) -> Result<Option<BackupSpec>> {
    registry.sync_cache(Consistency::Linearizable).await?;
    let mut previous = None;
    let change = |config: &mut ClusterConfig| {
        previous = std::mem::replace(&mut config.spec.backup, spec.cloned());
        previous.as_ref() != spec
    };
    registry.modify(&cluster_config::KIND, "", NAME, options, change).await?;
    Ok(previous)
}

/// The store key of the ClusterConfig.
pub(crate) fn config_key() -> Bytes {
    ObjectKey::new(&cluster_config::KIND, "", NAME).store_key()
}

/// The destination in a stored ClusterConfig.
pub(crate) fn spec_of(config: &[u8]) -> Option<BackupSpec> {
    let config: serde_json::Value = serde_json::from_slice(config).ok()?;
    serde_json::from_value(config.pointer("/spec/backup")?.clone()).ok()
}

fn record_name(spec: &BackupSpec) -> Bytes {
    let bucket = spec.url.split('/').nth(2).unwrap_or_default();
    let endpoint = spec.endpoint.as_deref().unwrap_or_default();
    [BACKUP_KEYS_PREFIX, format!("{bucket}/{endpoint}").as_bytes()].concat().into()
}

fn split(wanted: v1::BackupDestination) -> (BackupSpec, v1::S3Key) {
    let v1::BackupDestination { url, endpoint, region, key } = wanted;
    (BackupSpec { url, endpoint, region }, key.unwrap_or_default())
}

/// Takes nothing from this master's `AWS_*` variables.
fn client(spec: &BackupSpec, key: &v1::S3Key) -> Result<Bucket, String> {
    let mut variables = Vec::new();
    for (name, value) in [
        (ACCESS_KEY, Some(&key.access_key_id)),
        ("AWS_SECRET_ACCESS_KEY", Some(&key.secret_access_key)),
        ("AWS_SESSION_TOKEN", key.session_token.as_ref()),
        ("AWS_REGION", spec.region.as_ref()),
        ("AWS_ENDPOINT_URL", spec.endpoint.as_ref()),
    ] {
        let Some(value) = value else { continue };
        if !(1..=MAX_KEY_BYTES).contains(&value.len())
            || !value.chars().all(|c| c.is_ascii_graphic())
        {
            return Err(format!(
                "{name} must be 1 to {MAX_KEY_BYTES} printable ASCII characters without spaces"
            ));
        }
        variables.push((name.to_owned(), value.clone()));
    }
    if spec.endpoint.as_ref().is_some_and(|url| url.starts_with("http://")) {
        variables.push(("AWS_ALLOW_HTTP".to_owned(), "true".to_owned()));
    }
    Ok(Bucket::configure(&spec.url, variables)?.with_remedy(REMEDY))
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
