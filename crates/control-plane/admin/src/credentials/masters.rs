//! Master certificates: which member has which, and their revocation when it is removed.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_store::{MemberId, StoreStatus};

use super::records::{Change, MASTERS, REVOKED_IDS, Records, text};
use super::{Credentials, MasterSetup, files};
use crate::{AdminError, Result};

/// How long a follower waits for the leader to revoke a removed master.
const REVOCATION_WAIT: Duration = Duration::from_secs(2);

impl Credentials {
    /// What a joining master needs to issue its own certificates.
    ///
    /// # Errors
    /// `Unavailable` without ca.key; `Precondition` during a CA rotation.
    pub fn master_setup(&self) -> Result<MasterSetup> {
        self.require_adopted()?;
        let dir = &self.options.tls_dir;
        // After a restart the files know of a rotation before the record has been read.
        if self.own_trust().is_some_and(|trust| trust.is_rotating())
            || files::next_authority(dir).is_some()
        {
            return Err(AdminError::Precondition(
                "a master cannot join during a CA rotation: remove any master that is lost \
                 (`quorate members remove`), then run `quorate ca finish`"
                    .to_owned(),
            ));
        }
        Ok(MasterSetup {
            authority_key: files::authority(dir, None, true)?.key(),
            lifetime: self.options.lifetime,
            service: self.options.service,
        })
    }

    /// Revokes the certificates of removed masters. Only the leader knows the membership well enough
    /// to do that, and does it by itself within a second, so a follower just waits for it briefly.
    ///
    /// # Errors
    /// When the leader cannot write.
    pub async fn revoke_removed_masters(&self) -> Result<()> {
        let status = self.store.status();
        if !status.knows_itself() || self.own_trust().is_none() {
            return Ok(());
        }
        if status.leadership.ready.is_some() {
            return self.revoke_departed().await;
        }
        let mut records = self.records.subscribe();
        let revoked = records.wait_for(|records| {
            records.as_ref().is_none_or(|records| !has_departed(records, &status))
        });
        if tokio::time::timeout(REVOCATION_WAIT, revoked).await.is_err() {
            tracing::debug!("timed out waiting for the leader to revoke a removed master");
        }
        Ok(())
    }

    /// The leader's part of [`Self::revoke_removed_masters`].
    pub(super) async fn revoke_departed(&self) -> Result<()> {
        // The records first: whoever has registered in them was a member before that.
        let records = self.list(MASTERS).await?;
        let status = self.store.status();
        let Some(term) = status.leadership.ready.filter(|_| status.knows_itself()) else {
            return Ok(());
        };
        // The masters of `quorate up` share one certificate, and `quorate recover` gives the
        // survivor a new member ID.
        let (current, departed): (Vec<_>, Vec<_>) =
            records.under(MASTERS).partition(|(member, _)| is_member(&status, member));
        let mut keep: BTreeSet<String> = current.iter().map(|(_, kv)| text(&kv.value)).collect();
        keep.extend(self.own_id());
        let mut changes = Vec::new();
        for (member, kv) in departed {
            let (id, mut change) = (text(&kv.value), Change::default().delete(kv.key.clone()));
            if keep.insert(id.clone()) {
                tracing::info!(member, id, "revoking the certificate of a removed master");
                change = change.put(format!("{REVOKED_IDS}{id}"), "");
            }
            changes.push(change);
        }
        self.commit_each(changes, term).await
    }

    /// The change that registers this master's certificate, if it needs one.
    pub(super) fn registration(&self, records: &Records, status: &StoreStatus) -> Option<Change> {
        let (key, id) = (format!("{MASTERS}{}", status.id), self.own_id()?);
        let registered = records.get(&key).is_some_and(|kv| text(&kv.value) == id);
        (status.knows_itself() && !registered).then(|| Change::default().put(key, id))
    }

    fn own_id(&self) -> Option<String> {
        Some(self.gate.tls().current().info()?.id.to_string())
    }
}

/// Whether a registered master is no longer a member.
pub(super) fn has_departed(records: &Records, status: &StoreStatus) -> bool {
    records.under(MASTERS).any(|(member, _)| !is_member(status, member))
}

fn is_member(status: &StoreStatus, id: &str) -> bool {
    let id = id.parse::<MemberId>().ok();
    status.members.iter().any(|known| Some(known.member.id) == id)
}

#[cfg(test)]
#[path = "masters_test.rs"]
mod tests;
