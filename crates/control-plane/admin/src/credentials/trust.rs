//! The trust record, which holds the phase of a CA rotation, and the trust that nodes are sent.

use futures::stream::{self, BoxStream, StreamExt as _};
use quorate_pki::{CertificateAuthority, fingerprint, issuer_in, split_bundle};
use quorate_proto::v1::{self, CaPhase};
use quorate_registry::Consistency;
use quorate_store::{KeyValue, Revision};
use serde::{Deserialize, Serialize};

use super::records::{Change, TRUST};
use super::{Credentials, failed, files};
use crate::{AdminError, Result};

/// The cluster's CAs. It describes changes to a master's ca.crt instead of replacing the file, so
/// applying a record that is out of date undoes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TrustRecord {
    /// With `incarnation`, the cluster that wrote it. A restore changes both.
    pub cluster_id: String,
    pub incarnation: u64,
    /// Fingerprints of the CAs that the cluster trusts.
    pub authorities: Vec<String>,
    /// A [`CaPhase`].
    pub phase: i32,
    /// Certificate of the CA that the current or the last rotation introduced, in PEM.
    pub next: String,
    /// Fingerprints of the CAs that the last rotation dropped.
    pub retired: Vec<String>,
    /// The next CA had issued nothing at this revision.
    pub issuing_since: Option<Revision>,
    #[serde(skip)]
    pub revision: Revision,
}

impl TrustRecord {
    pub fn decode(stored: &KeyValue) -> Result<Self> {
        let record: Self = serde_json::from_slice(&stored.value)
            .map_err(|error| failed(format!("cannot decode the trust record: {error}")))?;
        Ok(Self { revision: stored.mod_revision, ..record })
    }

    /// The change that stores it, unless the stored record is newer than `self.revision`.
    pub fn to_change(&self) -> Result<Change> {
        let value = serde_json::to_vec(self).map_err(failed)?;
        Ok(Change::default().if_unchanged(TRUST, self.revision).put(TRUST, value))
    }

    pub fn phase(&self) -> CaPhase {
        CaPhase::try_from(self.phase).unwrap_or_default()
    }

    pub fn is_rotating(&self) -> bool {
        self.phase() != CaPhase::Stable
    }

    /// Fingerprint of the next CA, if a rotation is in `phase` or a later one.
    pub fn next_from(&self, phase: CaPhase) -> Option<String> {
        (self.is_rotating() && self.phase() >= phase).then(|| fingerprint(&self.next)).flatten()
    }

    /// What a master's `bundle` must become. It keeps the CA of that master's own `certificate`.
    pub fn apply_to(&self, bundle: &str, certificate: &str) -> String {
        let before = split_bundle(bundle);
        let mut after = before.clone();
        after.retain(|ca| {
            let retired = fingerprint(ca).is_some_and(|own| self.retired.contains(&own));
            !retired || issuer_in(ca, certificate).is_some()
        });
        if self.next_from(CaPhase::Trusting).is_some_and(|id| !fingerprints(bundle).contains(&id)) {
            after.push(self.next.clone());
        }
        if after == before || after.is_empty() {
            return bundle.to_owned();
        }
        after.iter().map(|ca| ca.trim().to_owned() + "\n").collect()
    }
}

pub(super) fn fingerprints(bundle: &str) -> Vec<String> {
    split_bundle(bundle).iter().filter_map(|ca| fingerprint(ca)).collect()
}

impl Credentials {
    /// The current trust, then every change of it.
    ///
    /// # Errors
    /// Without a quorum: a master that is behind must not make a node forget a CA.
    pub async fn watch_trust(&self) -> Result<BoxStream<'static, v1::Trust>> {
        self.read_trust().await?;
        self.registry.sync_cache(Consistency::Serializable).await?;
        self.publish();
        let mut receiver = self.published.subscribe();
        receiver.mark_changed();
        let changes = stream::unfold(receiver, |mut receiver| async move {
            receiver.changed().await.ok()?;
            let trust = receiver.borrow_and_update().clone();
            Some((trust, receiver))
        });
        Ok(changes.boxed())
    }

    /// Brings what [`Self::watch_trust`] sends up to date, and returns it.
    pub(super) fn publish(&self) -> v1::Trust {
        // Computed under the channel's lock, so that concurrent calls cannot reorder values.
        self.published.send_if_modified(|published| {
            let trust = self.own_trust().unwrap_or_default();
            let tls = self.gate.tls().current();
            let current = v1::Trust {
                bundle: trust.apply_to(&tls.ca, &tls.cert),
                signer: self.signer(&trust).unwrap_or_default(),
                token_key: self.signing_key_id(),
            };
            let changed = *published != current;
            *published = current;
            changed
        });
        self.published.borrow().clone()
    }

    /// Fingerprint of the CA that issues client certificates.
    fn signer(&self, trust: &TrustRecord) -> Option<String> {
        let tls = self.gate.tls().current();
        trust.next_from(CaPhase::Issuing).or_else(|| issuer_in(&tls.ca, &tls.cert))
    }

    /// The CA that issues client certificates now.
    pub(super) async fn signing_authority(&self) -> Result<CertificateAuthority> {
        let trust = self.read_trust().await?.unwrap_or_default();
        let rotating = trust.next_from(CaPhase::Issuing).is_some();
        files::authority(&self.options.tls_dir, self.signer(&trust).as_deref(), !rotating)
    }

    /// Notes a stored trust record, unless a newer one is known.
    pub(super) fn learn_trust(&self, stored: &KeyValue) -> Result<()> {
        let record = TrustRecord::decode(stored)?;
        self.trust.send_if_modified(|known| {
            let newer = known.as_ref().is_none_or(|known| known.revision < record.revision);
            if newer {
                *known = Some(record);
            }
            newer
        });
        Ok(())
    }

    /// The newest known trust record, if this cluster wrote it.
    pub(super) fn own_trust(&self) -> Option<TrustRecord> {
        let incarnation = self.store.incarnation().unwrap_or_default();
        let known = self.trust.borrow().clone();
        known.filter(|it| it.cluster_id == self.options.cluster_id && it.incarnation == incarnation)
    }

    /// [`Self::own_trust`] after a linearizable read.
    pub(super) async fn read_trust(&self) -> Result<Option<TrustRecord>> {
        if let Some(stored) = self.read(TRUST).await? {
            self.learn_trust(&stored)?;
        }
        Ok(self.own_trust())
    }

    /// [`Self::read_trust`] for operations that need a record.
    pub(super) async fn require_trust(&self) -> Result<TrustRecord> {
        self.read_trust().await?.ok_or_else(|| {
            let text = "the leader has not recorded the cluster's CA yet; retry";
            AdminError::Unavailable(text.to_owned())
        })
    }
}
