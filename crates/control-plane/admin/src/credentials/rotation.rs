//! CA rotation: the steps that the leader drives, and each master's evidence of its progress.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use quorate_objects::kinds;
use quorate_objects::service_account::{ROOT_CA, TOKEN_SECRET_TYPE, key_id};
use quorate_pki::{CertificateAuthority, NODE_PREFIX, fingerprint, issuer_in, split_bundle};
use quorate_proto::v1::{self, CaPhase};
use quorate_registry::{Consistency, Issuance};
use quorate_store::Revision;

use super::files::{self, NEXT_KEY};
use super::records::{ALL, Change, MAX_ATTEMPTS, REVOKED_IDS, UNFENCED, contended};
use super::trust::{TrustRecord, fingerprints};
use super::{Credentials, blocking};
use crate::{AdminError, Result};

/// The phases of one rotation, in order.
const PHASES: [CaPhase; 5] =
    [CaPhase::Trusting, CaPhase::Issuing, CaPhase::Serving, CaPhase::Retiring, CaPhase::Stable];

fn position(phase: CaPhase) -> usize {
    PHASES.iter().position(|known| *known == phase).unwrap_or_default()
}

/// Whether `certificate` is a single certificate, and `key` is its key.
fn is_key_of(certificate: &str, key: &str) -> bool {
    split_bundle(certificate).len() == 1
        && CertificateAuthority::from_pem(certificate.to_owned(), key).is_ok()
}

fn another_rotation() -> AdminError {
    let text = "a rotation to another CA is in progress; run `quorate ca rotate` to resume it";
    AdminError::Precondition(text.to_owned())
}

impl Credentials {
    /// The state of the rotation. This master first does what the phase asks of it.
    ///
    /// # Errors
    /// Without a quorum.
    pub async fn ca_status(&self) -> Result<v1::CaStatus> {
        let trust = self.read_trust().await?.unwrap_or_default();
        self.registry.sync_cache(Consistency::Serializable).await?;
        let pending = self.complete_phase(&trust).await?;
        let mut status = v1::CaStatus {
            phase: trust.phase,
            trust: Some(self.publish()),
            pending,
            ..v1::CaStatus::default()
        };
        if let Some(next) = trust.next_from(CaPhase::Trusting) {
            status.has_next_key =
                files::authority(&self.options.tls_dir, Some(&next), false).is_ok();
            status.stale_objects = self.stale_objects(&trust.next, &next);
            status.next = next;
            self.describe_connections(&mut status);
        }
        Ok(status)
    }

    /// Saves the key of the next CA on this master.
    ///
    /// # Errors
    /// `Invalid` when the key is not the certificate's; `Precondition` during a rotation to another
    /// CA, or when the directory is not writable.
    pub async fn install_next_ca(&self, next: v1::NextCa) -> Result<()> {
        let trust = self.require_trust().await?;
        if !is_key_of(&next.certificate, &next.key) {
            return Err(AdminError::Invalid("key: is not the key of certificate".to_owned()));
        }
        if trust.is_rotating() && fingerprint(&trust.next) != fingerprint(&next.certificate) {
            return Err(another_rotation());
        }
        // The file may still hold the key of the last rotation, which this promotes.
        self.update_files().await?;
        let dir = self.options.tls_dir.clone();
        blocking(move || files::save_key(&dir, NEXT_KEY, &next.key)).await?
    }

    /// The next CA of the rotation in progress.
    ///
    /// # Errors
    /// `Precondition` when there is none; `Unavailable` when this master lacks its key.
    pub async fn export_next_ca(&self) -> Result<v1::NextCa> {
        let trust = self.require_trust().await?;
        let next = trust
            .next_from(CaPhase::Trusting)
            .ok_or_else(|| AdminError::Precondition("no CA rotation is in progress".to_owned()))?;
        let key = files::authority(&self.options.tls_dir, Some(&next), false)?.key();
        Ok(v1::NextCa { certificate: trust.next, key })
    }

    /// Moves the rotation to the CA `certificate` into `phase`, unless it has been there.
    ///
    /// # Errors
    /// `Precondition` when that would skip a phase, this master has not completed the current one,
    /// or another rotation is in progress.
    pub async fn advance_rotation(&self, phase: CaPhase, certificate: &str) -> Result<()> {
        let next = fingerprint(certificate).ok_or_else(|| {
            AdminError::Invalid("certificate: must be a certificate in PEM".to_owned())
        })?;
        for _ in 0..MAX_ATTEMPTS {
            let trust = self.require_trust().await?;
            let started = fingerprint(&trust.next).as_ref() == Some(&next);
            let done = if started { position(trust.phase()) + 1 } else { 0 };
            if position(phase) < done {
                return Ok(());
            }
            if !started && trust.is_rotating() {
                return Err(another_rotation());
            }
            if position(phase) > done {
                return Err(AdminError::Precondition(format!(
                    "the CA rotation cannot go from phase {:?} to {phase:?}; run `quorate ca \
                     rotate`, then `quorate ca finish`",
                    trust.phase()
                )));
            }
            if let Some(pending) = self.complete_phase(&trust).await?.pop() {
                return Err(AdminError::Precondition(pending));
            }
            let record = Box::pin(self.enter(phase, trust, certificate, &next)).await?;
            if self.commit(record.to_change()?, UNFENCED).await? {
                tracing::info!(?phase, ca = next, "advanced the CA rotation");
                return Ok(());
            }
        }
        Err(contended())
    }

    /// Does the idempotent cluster-wide work that precedes a phase, and returns its record.
    async fn enter(
        &self,
        phase: CaPhase,
        mut trust: TrustRecord,
        certificate: &str,
        next: &str,
    ) -> Result<TrustRecord> {
        match phase {
            CaPhase::Trusting => {
                let key = std::fs::read_to_string(self.options.tls_dir.join(NEXT_KEY));
                if !key.is_ok_and(|key| is_key_of(certificate, &key)) {
                    return Err(AdminError::Precondition(
                        "this master lacks the key of the new CA; run `quorate ca rotate` again"
                            .to_owned(),
                    ));
                }
                trust.next = certificate.to_owned();
                trust.authorities = fingerprints(&self.bundle());
                trust.authorities.push(next.to_owned());
                trust.retired.retain(|old| old != next);
                trust.issuing_since = None;
            }
            CaPhase::Issuing => {
                self.rotate_signing_key(next).await?;
                let revision = self.store.read_revision().await?;
                trust.issuing_since.get_or_insert(revision);
            }
            CaPhase::Serving => {}
            CaPhase::Retiring => {
                trust.retired = std::mem::replace(&mut trust.authorities, vec![next.to_owned()]);
                trust.retired.retain(|old| old != next);
            }
            CaPhase::Stable => {
                self.drop_previous_signing_key().await?;
                self.delete_join_tokens(Revision::MAX, None).await?;
                self.drop_revocations(trust.issuing_since.unwrap_or_default()).await?;
            }
        }
        trust.phase = phase.into();
        Ok(trust)
    }

    /// Deletes the revocations that predate the new CA. They cover none of its certificates, because
    /// a revoked certificate is never renewed.
    async fn drop_revocations(&self, up_to: Revision) -> Result<()> {
        let records = self.list(ALL).await?;
        let changes: Vec<Change> = records
            .under(Issuance::PREFIX)
            .chain(records.under(REVOKED_IDS))
            .filter(|(_, kv)| kv.mod_revision <= up_to)
            .map(|(_, kv)| {
                let unchanged = Change::default().if_unchanged(kv.key.clone(), kv.mod_revision);
                unchanged.delete(kv.key.clone())
            })
            .collect();
        self.commit_each(changes, UNFENCED).await
    }

    /// Applies the record to this master's files, and says what is still missing.
    async fn complete_phase(&self, trust: &TrustRecord) -> Result<Vec<String>> {
        let problems = self.update_files().await?.problems.into_iter();
        let mut pending: Vec<String> =
            problems.filter(|problem| problem.blocks_rotation).map(|it| it.text).collect();
        let Some(next) = trust.next_from(CaPhase::Trusting) else { return Ok(pending) };
        let tls = self.gate.tls().current();
        if trust.apply_to(&tls.ca, &tls.cert) != tls.ca {
            pending.push("it has not loaded the new ca.crt".to_owned());
        }
        if let Err(error) = files::authority(&self.options.tls_dir, Some(&next), false) {
            pending.push(error.to_string());
        }
        if trust.phase() >= CaPhase::Serving && issuer_in(&tls.ca, &tls.cert) != Some(next) {
            pending.push("it does not serve with a certificate of the new CA yet".to_owned());
        }
        Ok(pending)
    }

    fn describe_connections(&self, status: &mut v1::CaStatus) {
        let (mut renewed, mut hollow, mut old) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for connection in self.gate.connections() {
            let subject = &connection.info.subject;
            if self.gate.check(&connection).is_err() || !connection.info.hosts.is_empty() {
                continue;
            }
            if connection.authority != status.next {
                old.insert(subject.common_name.clone());
            } else if let Some(name) = subject.common_name.strip_prefix(NODE_PREFIX) {
                let names = if subject.is_master() { &mut hollow } else { &mut renewed };
                names.insert(name.to_owned());
            }
        }
        for node in self.registry.cache().list(&kinds::NODE, None) {
            let name = node.name();
            // The hollow agent NAME runs the nodes NAME-0, NAME-1 and so on.
            let agent = name.rsplit_once('-').map_or(name, |(agent, _)| agent);
            if renewed.contains(name) || hollow.contains(agent) {
                status.renewed_nodes.push(name.to_owned());
            }
            status.nodes.push(name.to_owned());
        }
        status.old_clients = old.into_iter().collect();
    }

    /// Counts the ConfigMaps that lack the next CA, and the token Secrets of another signing key.
    fn stale_objects(&self, certificate: &str, id: &str) -> u32 {
        let cache = self.registry.cache();
        let namespaces = cache.list(&kinds::NAMESPACE, None);
        let maps = namespaces
            .iter()
            .filter(|namespace| !namespace.is_deleting())
            .filter_map(|namespace| cache.get(&kinds::CONFIG_MAP, namespace.name(), ROOT_CA))
            .filter_map(|object| object.typed::<ConfigMap>().ok())
            .filter(|map| {
                let mut values = map.data.iter().flat_map(|data| data.values());
                !values.any(|bundle| bundle.contains(certificate.trim()))
            });
        let secrets = cache.list(&kinds::SECRET, None);
        let tokens = secrets
            .iter()
            .filter(|secret| secret.field("type") == Some(TOKEN_SECRET_TYPE))
            .filter(|secret| !secret.is_deleting() && key_id(&secret.meta) != Some(id))
            .filter_map(|object| object.typed::<Secret>().ok())
            .filter(|secret| secret.data.as_ref().is_some_and(|data| data.contains_key("token")));
        u32::try_from(maps.count() + tokens.count()).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
#[path = "rotation_test.rs"]
mod tests;
