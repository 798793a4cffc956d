//! Adoption: the leader writes the first trust record, or replaces one that came with a snapshot.

use std::io;

use quorate_objects::{bootstrap_token, kinds};
use quorate_proto::v1::CaPhase;
use quorate_registry::{Consistency, DeleteOptions, Issuance};
use quorate_store::{KeyRange, Revision, Term};

use super::records::{Change, MASTERS, REVOKED_IDS, UNCLAIMED, USERS};
use super::trust::{TrustRecord, fingerprints};
use super::{Credentials, RESTORED_MARKER, failed, files};
use crate::{AdminError, Result};

impl Credentials {
    pub(super) fn is_marked_restored(&self) -> bool {
        self.options.data_dir.join(RESTORED_MARKER).exists()
    }

    /// Until adoption, the join tokens in a restored state are those of another cluster.
    pub(super) fn require_adopted(&self) -> Result<()> {
        if self.is_marked_restored() {
            let text = "the master is still resetting the credentials of its snapshot; retry";
            return Err(AdminError::Unavailable(text.to_owned()));
        }
        Ok(())
    }

    pub(super) fn clear_marker(&self) -> Result<()> {
        let path = self.options.data_dir.join(RESTORED_MARKER);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(failed(format!("cannot remove {}: {error}", path.display())))
            }
            _ => Ok(()),
        }
    }

    /// Writes a trust record that describes this master's files. The record comes last, so an
    /// interrupted adoption is repeated.
    pub(super) async fn adopt(&self, term: Term) -> Result<()> {
        if self.read_trust().await?.is_some() {
            return Ok(());
        }
        let stored = self.trust.borrow().clone();
        let authorities = fingerprints(&self.bundle());
        let other_ca = self.is_marked_restored()
            || stored.as_ref().is_some_and(|stored| {
                !stored.authorities.iter().any(|known| authorities.contains(known))
            });
        // A restore in the middle of a rotation: `ca rotate` resumes from the first phase.
        let next = files::next_authority(&self.options.tls_dir);
        let record = TrustRecord {
            cluster_id: self.options.cluster_id.clone(),
            incarnation: self.store.incarnation().unwrap_or_default(),
            authorities,
            phase: i32::from(if next.is_some() { CaPhase::Trusting } else { CaPhase::Stable }),
            next: next.map(|next| next.certificate().to_owned()).unwrap_or_default(),
            // That CA may have issued certificates already.
            issuing_since: Some(0),
            revision: stored.map_or(0, |stored| stored.revision),
            ..TrustRecord::default()
        };
        // The restored masters have new member IDs, and may use any master's certificate.
        let mut obsolete = vec![MASTERS, REVOKED_IDS];
        if other_ca {
            tracing::info!(
                "resetting the credentials of a snapshot from a cluster with another CA"
            );
            self.delete_join_tokens(self.start_revision, Some(term)).await?;
            let nodes = self.registry.cache().list(&kinds::NODE, None);
            let mark = |name: &str| Change::default().put(format!("{UNCLAIMED}{name}"), "");
            let marks: Vec<Change> = nodes.iter().map(|node| mark(node.name())).collect();
            self.commit_each(marks, term).await?;
            obsolete.extend([Issuance::PREFIX, USERS]);
        }
        let mut change = record.to_change()?;
        for prefix in obsolete {
            change = change.delete_range(KeyRange::prefix(prefix));
        }
        self.commit(change, term).await?;
        self.read_trust().await.map(drop)
    }

    /// Deletes the join tokens that were written at or before a revision.
    pub(super) async fn delete_join_tokens(
        &self,
        up_to: Revision,
        fence: Option<Term>,
    ) -> Result<()> {
        self.registry.sync_cache(Consistency::Linearizable).await?;
        let namespace = bootstrap_token::NAMESPACE;
        let options = DeleteOptions { fence, skip_plugins: true, ..DeleteOptions::default() };
        for secret in self.registry.cache().list(&kinds::SECRET, Some(namespace)) {
            if secret.field("type") == Some(bootstrap_token::TYPE) && secret.revision <= up_to {
                self.delete_object(&secret, &options).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "adoption_test.rs"]
mod tests;
