//! Calls for a volume that is mounted: republishing, expansion and statistics.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::csi::node_service_capability::rpc::Type as Capability;
use tokio::time::Instant;
use tonic::Code;
use tracing::{debug, warn};

use super::Csi;
use super::driver::Usage;
use super::error::CsiError;
use super::ledger::{Expansion, Publication, PublicationId, State, Volume};
use super::request::{MountInputs, PodVolume, Strings};

/// The least time between two periodic calls of one kind. It is shorter than the resync interval of
/// a pod, so each resync makes one.
const MIN_INTERVAL: Duration = Duration::from_secs(20);
/// Errors after which the specification forbids repeating an expansion.
const REFUSALS: [Code; 3] = [Code::FailedPrecondition, Code::InvalidArgument, Code::OutOfRange];

fn is_due(last: Option<Instant>) -> bool {
    last.is_none_or(|last| last.elapsed() >= MIN_INTERVAL)
}

impl Csi {
    fn published(&self, volume: &PodVolume) -> Option<(Volume, Publication)> {
        self.entry(&PublicationId::of(volume)).filter(|(_, one)| one.state == State::Published)
    }

    #[must_use]
    pub fn is_republish_due(&self, volume: &PodVolume) -> bool {
        self.published(volume).is_some_and(|(_, publication)| is_due(publication.published_at))
    }

    /// Publishes a mounted volume again, so that the driver can refresh its content.
    ///
    /// # Errors
    /// If the call fails. The volume stays mounted.
    pub async fn republish(
        self: &Arc<Self>,
        volume: &PodVolume,
        inputs: MountInputs,
    ) -> Result<(), CsiError> {
        let (csi, owned) = (Arc::clone(self), volume.clone());
        let operation = Box::pin(async move {
            let Some((entry, publication)) = csi.published(&owned) else { return Ok(()) };
            let now = Some(Instant::now());
            csi.change_publication(&PublicationId::of(&owned), |one| one.published_at = now);
            let driver = csi.driver(&owned.driver)?;
            driver.publish(&owned, &inputs, entry.staging.as_deref(), &publication.target).await
        });
        self.exclusively(&PublicationId::of(volume), operation).await
    }

    /// The size of a mounted volume when this node reserved or last expanded it.
    #[must_use]
    pub fn known_bytes(&self, volume: &PodVolume) -> Option<i64> {
        self.published(volume).map(|(entry, _)| entry.bytes)
    }

    /// Grows a mounted volume to `bytes`, and reports the outcome. Returns false without a call if
    /// that is done already, was refused, or has failed only just now.
    ///
    /// # Errors
    /// If the call fails.
    pub async fn expand(
        self: &Arc<Self>,
        volume: &PodVolume,
        bytes: i64,
        secrets: Strings,
    ) -> Result<bool, CsiError> {
        let (csi, owned) = (Arc::clone(self), volume.clone());
        let operation = Box::pin(async move { csi.expand_locked(&owned, bytes, secrets).await });
        self.exclusively(&PublicationId::of(volume), operation).await
    }

    async fn expand_locked(
        &self,
        volume: &PodVolume,
        bytes: i64,
        secrets: Strings,
    ) -> Result<bool, CsiError> {
        let Some((entry, publication)) = self.published(volume) else { return Ok(false) };
        if entry.refused_bytes == Some(bytes) {
            return Ok(false);
        }
        if let Some((last, at)) = &entry.expansion
            && last.bytes == bytes
            && (last.error.is_none() || !is_due(Some(*at)))
        {
            return Ok(false);
        }
        let driver = self.driver(&volume.driver)?;
        let result = if driver.has(Capability::ExpandVolume) {
            let staging = entry.staging.as_deref();
            driver.expand(volume, staging, &publication.target, bytes, secrets).await
        } else {
            Ok(())
        };
        let refused = result.as_ref().is_err_and(|e| REFUSALS.iter().any(|code| e.has_code(*code)));
        let remedy = if refused {
            "; request another size, or stop the volume's pods to try again"
        } else {
            ""
        };
        let error = result.as_ref().err().map(|error| format!("{error}{remedy}"));
        self.change_volume(&PublicationId::of(volume), |entry| {
            entry.refused_bytes = refused.then_some(bytes);
            if error.is_none() {
                entry.bytes = bytes;
            }
            let expansion = Expansion { volume: volume.name.clone(), bytes, error };
            entry.expansion = Some((expansion, Instant::now()));
        });
        if let Err(error) = self.save().await {
            warn!(%error, "failed to save the list of CSI volumes");
        }
        result.map(|()| true)
    }

    /// The statistics of a mounted volume, if its driver gives any in time. Takes no lock, so a
    /// hung call delays no unmount.
    pub async fn usage(&self, volume: &PodVolume) -> Option<Usage> {
        let (_, publication) = self.published(volume)?;
        let driver = self.driver(&volume.driver).ok();
        let driver = driver.filter(|driver| driver.has(Capability::GetVolumeStats))?;
        let usage = Box::pin(driver.usage(&volume.handle, &publication.target)).await;
        usage.inspect_err(|error| debug!(%error, "failed to measure CSI volume")).ok()
    }
}
