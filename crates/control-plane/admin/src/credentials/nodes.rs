//! Node certificates: issuing, superseding and renewing them.

use std::collections::BTreeMap;

use quorate_pki::{
    CertificateAuthority, CertificateInfo, CredentialId, NODE_PREFIX, NODES, Presented, Profile,
    issuer_in, request_matches,
};
use quorate_proto::v1;
use quorate_registry::Issuance;

use super::records::{Change, MAX_ATTEMPTS, Records, UNCLAIMED, UNFENCED, contended, issuance};
use super::{Credentials, failed};
use crate::{AdminError, Result};

/// The node that a certificate is for, unless it is an administrator's too.
pub(super) fn node_name(info: &CertificateInfo) -> Option<&str> {
    let subject = &info.subject;
    let is_node = subject.organisations.iter().any(|group| group == NODES) && !subject.is_master();
    subject.common_name.strip_prefix(NODE_PREFIX).filter(|_| is_node)
}

pub(super) fn sign(
    authority: &CertificateAuthority,
    profile: &Profile,
    request: &str,
) -> Result<String> {
    let signed = authority.sign(profile, request);
    signed.map_err(|error| AdminError::Invalid(format!("signing_request: {error}")))
}

impl Credentials {
    /// Issues a node's certificate, and revokes all earlier ones of that name. It is long-lived
    /// unless the agent `renews`.
    ///
    /// # Errors
    /// `Invalid` for a bad request; `Unavailable` without the CA's key or a quorum.
    pub async fn issue_node(&self, name: &str, request: &str, renews: bool) -> Result<String> {
        self.require_adopted()?;
        let authority = self.signing_authority().await?;
        let profile = Profile::node(name).valid_for(renews.then_some(self.options.lifetime));
        let claim = Change::default().delete(format!("{UNCLAIMED}{name}"));
        let key = Issuance::key(&profile.common_name);
        for _ in 0..MAX_ATTEMPTS {
            let (before, revision) = issuance(self.read(&key).await?.as_ref());
            let id = CredentialId::after(before.latest_ms()).map_err(failed)?;
            let issued_ms = id.created_ms();
            let certificate = sign(&authority, &profile.clone().with_id(id), request)?;
            let after = Issuance { issued_ms, revoked_ms: issued_ms.saturating_sub(1) };
            let change =
                claim.clone().if_unchanged(key.clone(), revision).put(key.clone(), after.encode());
            if self.commit(change, UNFENCED).await? {
                return Ok(certificate);
            }
        }
        Err(contended())
    }

    /// Renews a node's certificate, which may have expired, for a request that its key has signed.
    ///
    /// # Errors
    /// `Forbidden` when the certificate is revoked, untrusted, of another name or of another key;
    /// otherwise as [`Self::issue_node`].
    pub async fn reissue_node(
        &self,
        name: &str,
        old_certificate: &str,
        request: &str,
    ) -> Result<String> {
        self.require_adopted()?;
        let refuse = |reason: &str| {
            AdminError::Forbidden(format!(
                "previous_certificate {reason}; delete the node (`quorate delete node {name}`) and \
                 join again"
            ))
        };
        let info = CertificateInfo::from_pem(old_certificate)
            .filter(|info| node_name(info) == Some(name))
            .ok_or_else(|| refuse("is not a certificate of this node"))?;
        if issuer_in(&self.bundle(), old_certificate).is_none() {
            return Err(refuse("was not issued by a CA that the cluster trusts"));
        }
        if !request_matches(request, old_certificate) {
            return Err(refuse("is not for the key of signing_request"));
        }
        let authority = self.signing_authority().await?;
        if self.is_revoked(&info).await? {
            return Err(refuse("has been revoked"));
        }
        sign(&authority, &Profile::renewing(&info).valid_for(Some(self.options.lifetime)), request)
    }

    /// Renews the node certificate that a caller has connected with.
    ///
    /// # Errors
    /// `Forbidden` for any other certificate; otherwise as [`Self::issue_node`].
    pub async fn renew(&self, caller: &Presented, request: &str) -> Result<v1::RenewResponse> {
        if node_name(&caller.info).is_none() {
            return Err(AdminError::Forbidden(
                "only node certificates can be renewed; `quorate user add` renews a user's".into(),
            ));
        }
        let authority = self.signing_authority().await?;
        self.require_unrevoked(&caller.info).await?;
        let profile = Profile::renewing(&caller.info).valid_for(Some(self.options.lifetime));
        let certificate = sign(&authority, &profile, request)?;
        Ok(v1::RenewResponse { certificate, bundle: self.publish().bundle })
    }

    /// Whether the Node came with a snapshot of another cluster, and no machine has joined under its
    /// name since.
    ///
    /// # Errors
    /// `Unavailable` without a quorum, or until the leader has taken over a restored state.
    pub async fn is_unclaimed(&self, node: &str) -> Result<bool> {
        self.require_adopted()?;
        Ok(self.read(&format!("{UNCLAIMED}{node}")).await?.is_some())
    }

    /// Asks the store, because this master's gate may be behind.
    async fn is_revoked(&self, info: &CertificateInfo) -> Result<bool> {
        let record = self.read(&Issuance::key(&info.subject.common_name)).await?;
        let revoked_ms = issuance(record.as_ref()).0.revoked_ms;
        Ok(revoked_ms > 0 && info.id.created_ms() <= revoked_ms)
    }

    /// Call it after [`Self::signing_authority`]: a finished rotation drops the revocations that are
    /// older than the new CA's first certificate.
    pub(super) async fn require_unrevoked(&self, info: &CertificateInfo) -> Result<()> {
        if self.is_revoked(info).await? {
            return Err(AdminError::Forbidden("the certificate has been revoked".into()));
        }
        Ok(())
    }

    /// The changes that record the connected nodes whose certificates no master has issued (`init`
    /// and `certificates` sign locally): so that deleting them revokes these whatever the clocks
    /// say, and nobody else can join under their names.
    pub(super) fn observed_nodes(&self, records: &Records) -> Vec<Change> {
        let mut changes = BTreeMap::new();
        for connection in self.gate.connections() {
            let info = &connection.info;
            let Some(node) = node_name(info) else { continue };
            let (key, unclaimed) =
                (Issuance::key(&info.subject.common_name), format!("{UNCLAIMED}{node}"));
            let (before, revision) = issuance(records.get(&key));
            let issued_ms = info.id.created_ms();
            if issued_ms > before.latest_ms() {
                let after = Issuance { issued_ms, ..before };
                let change = Change::default().if_unchanged(key.clone(), revision);
                changes.insert(key.clone(), change.put(key, after.encode()));
            }
            if records.get(&unclaimed).is_some() && self.gate.check(&connection).is_ok() {
                changes.insert(unclaimed.clone(), Change::default().delete(unclaimed));
            }
        }
        changes.into_values().collect()
    }
}

#[cfg(test)]
#[path = "nodes_test.rs"]
mod tests;
