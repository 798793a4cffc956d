//! Member updates: changes the URLs at which a member is reached.

use std::time::Duration;

use openraft::ChangeMembers;
use quorate_proto::peer as pb;
use quorate_store::{Member, MemberId, NewMember, Store as _};
use tonic::transport::Uri;

use super::epoch::NO_MEMBER;
use super::{AdminError, Members, display_name};
use crate::raft::leadership::member;
use crate::raft::types::{MemberInfo, MemberNode};
use crate::store::RaftStore;

/// A file that `quorate set-address` puts in the data directory when it cannot reach a leader. The
/// master then publishes its new URLs itself.
pub(crate) const MOVED: &str = "address-changed";
/// Timeout for probing the new peer URL.
const STATE_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Members {
    /// Updates a member's URLs to those in `new`. An empty URL leaves the old value unchanged.
    pub(super) async fn update(&self, new: pb::Member) -> Result<Member, AdminError> {
        let (id, metrics) = (new.id, self.metrics());
        let membership = metrics.membership_config.membership();
        let old = membership.get_node(&id).ok_or(AdminError::NotFound(id))?;
        let mut info = MemberInfo::clone(old);
        if !new.peer_url.is_empty() {
            check_url("peer", &new.peer_url, self.tls)?;
            info.peer_url = new.peer_url;
        }
        if !new.client_url.is_empty() {
            check_url("client", &new.client_url, self.tls)?;
            info.client_url = new.client_url;
        }
        for (_, other) in membership.nodes().filter(|(other, _)| **other != id) {
            if other.peer_url == info.peer_url {
                return Err(AdminError::Exists(format!("the peer address {}", info.peer_url)));
            }
            if !info.client_url.is_empty() && other.client_url == info.client_url {
                return Err(AdminError::Exists(format!("the client address {}", info.client_url)));
            }
        }
        let info = MemberNode::new(info);
        if info.peer_url != old.peer_url {
            let voters: Vec<_> = membership.voter_ids().collect();
            self.check_move(id, &info, &voters).await?;
        }
        let nodes = ChangeMembers::SetNodes([(id, info.clone())].into());
        self.raft.change_membership(nodes, true).await?;
        tracing::info!(id, name = info.name, peer_url = info.peer_url, "updated a member");
        Ok(member(id, &info, membership))
    }

    /// Rejects a peer URL that is served by another member, whose votes would count twice, or that
    /// would lose the quorum until the member listens there.
    async fn check_move(
        &self,
        id: MemberId,
        info: &MemberNode,
        voters: &[MemberId],
    ) -> Result<(), AdminError> {
        // Probe without the member's ID, to avoid replacing the connections to its current address.
        match self.peers.states([(NO_MEMBER, info)], STATE_QUERY_TIMEOUT).await.pop() {
            Some((_, state)) if state.member == id => return Ok(()),
            Some(_) => {
                return Err(AdminError::Exists(format!("the peer address {}", info.peer_url)));
            }
            None => {}
        }
        // A leader replicates over outbound connections, so its advertised URL does not affect
        // quorum.
        if id == self.id || !voters.contains(&id) {
            return Ok(());
        }
        let others: Vec<_> = voters.iter().copied().filter(|voter| *voter != id).collect();
        if self.count_answering(&others).await > voters.len() / 2 {
            return Ok(());
        }
        match self.transfer(Some(id)).await {
            Ok(()) => Err(AdminError::NotLeader),
            Err(_) => Err(AdminError::Unavailable(format!(
                "there is no quorum without {}, which does not answer at {}; start it there first",
                display_name(id, info),
                info.peer_url
            ))),
        }
    }
}

fn check_url(kind: &str, url: &str, tls: bool) -> Result<(), AdminError> {
    let scheme = if tls { "https" } else { "http" };
    let is_valid = url.parse::<Uri>().is_ok_and(|uri| {
        uri.scheme_str() == Some(scheme) && uri.host().is_some_and(|host| !host.is_empty())
    });
    if is_valid {
        return Ok(());
    }
    Err(AdminError::Invalid(format!("{kind} URL {url:?} must have the form {scheme}://HOST:PORT")))
}

/// Publishes the URLs that this master was started with, if its directory has the file [`MOVED`].
pub(super) async fn publish_urls(store: &RaftStore, own: &NewMember) {
    let marker = store.data_dir.join(MOVED);
    if !marker.exists() {
        return;
    }
    while let Err(error) =
        store.member_update(store.id, own.peer_url.clone(), own.client_url.clone()).await
    {
        tracing::warn!(%error, "failed to publish this member's new URLs; retrying");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    if let Err(error) = std::fs::remove_file(&marker) {
        tracing::warn!(%error, "failed to remove the address-changed marker");
    }
}

#[cfg(test)]
#[path = "update_test.rs"]
mod tests;
