//! Probe of a master whose response is overdue: tells one that is frozen or cut off from one that is
//! merely slow. Neither resets a connection, and keepalive timeouts must allow for a slow one.

use std::time::Duration;

use futures::future::{join_all, select_all};
use quorate_net_util::ProbeResult;
use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Uri;

use super::channel::Channel;
use crate::error::{Outcome, classify};

/// How long the master's host has to complete a TCP handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the master has to respond before the others are asked about it. Longer than a round trip
/// between masters, because a new leader needs one to reach each follower.
const HEAD_START: Duration = Duration::from_millis(120);
/// First delay before the others are asked again: they may be about to elect a leader. It grows by
/// half each time, because all clients of the master are asking.
const MIN_POLL_DELAY: Duration = Duration::from_millis(8);
/// A probe without a verdict ends after this long, and the master counts as slow.
const PROBE_TIMEOUT: Duration = Duration::from_millis(750);
/// A leader has lost a member that has not responded to it for this long, or not at all.
pub(crate) const LOST_AFTER_MS: u64 = 1_000;
/// The same for [`Verdict::Stalled`]: two and a half default heartbeat intervals.
const STALLED_AFTER_MS: u64 = 250;

/// What a caller must know about a master before it gives up on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It may recover in a moment. Enough for a request that can be repeated elsewhere.
    Stalled,
    /// Needed where giving up loses the outcome of a write, or a connection.
    Failed,
}

/// What a probe needs of a master.
pub(crate) struct Target {
    pub(crate) url: String,
    pub(crate) uri: Uri,
    pub(crate) channel: Channel,
}

impl Target {
    /// A cheap call that needs no quorum and no permission.
    async fn members(&self) -> Result<v1::MembersResponse, Status> {
        let mut cluster = ClusterClient::new(self.channel.clone());
        let mut response = cluster.members(v1::MembersRequest {}).await?.into_inner();
        self.channel.settings.localize(&mut response.members);
        Ok(response)
    }

    /// Whether it responds at all; a refusal is a response too.
    async fn responds(&self) -> bool {
        let failure = self.members().await.err().map(classify);
        !matches!(
            failure,
            Some(Outcome::NotSent(_) | Outcome::Rejected(_) | Outcome::Interrupted(_))
        )
    }
}

/// Whether `masters[index]` does not respond, and either its host or the leader confirms that it has
/// failed. A single master never has: there is nowhere else to go.
///
/// `latency` is how long its previous probe took, if that was recent. The others are asked no more
/// often than that, so that probes add little load to a cluster that is already slow.
pub(crate) async fn has_failed(
    masters: &[Target],
    index: usize,
    latency: Duration,
    wanted: Verdict,
) -> bool {
    if masters.len() < 2 {
        return false;
    }
    let own_view = async {
        tokio::select! {
            biased;
            true = masters[index].responds() => false,
            true = is_host_down(masters, index) => true,
            else => false,
        }
    };
    let verdict = async {
        tokio::select! {
            biased;
            failed = own_view => failed,
            () = lost_by_leader(masters, index, latency.max(MIN_POLL_DELAY), wanted) => true,
        }
    };
    timeout(PROBE_TIMEOUT, verdict).await.unwrap_or(false)
}

/// A host is down when it completes neither of two handshakes, and another master's does. When none
/// does, the trouble is on this side.
async fn is_host_down(masters: &[Target], index: usize) -> bool {
    let first = ProbeResult::probe(&masters[index].uri, HANDSHAKE_TIMEOUT);
    let second = async {
        let half = HANDSHAKE_TIMEOUT / 2;
        sleep(half).await;
        join_all(masters.iter().map(|master| ProbeResult::probe(&master.uri, half))).await
    };
    tokio::select! {
        biased;
        ProbeResult::Open | ProbeResult::Closed | ProbeResult::Unknown = first => false,
        ports = second => ports[index] == ProbeResult::Unreachable && ports.contains(&ProbeResult::Open),
    }
}

/// Resolves when another master, as the leader, reports that it has lost this one.
async fn lost_by_leader(masters: &[Target], index: usize, first_delay: Duration, wanted: Verdict) {
    sleep(HEAD_START).await;
    let url = &masters[index].url;
    let after_ms = if wanted == Verdict::Stalled { STALLED_AFTER_MS } else { LOST_AFTER_MS };
    let is_confirmed = |response: v1::MembersResponse| is_lost(&response.members, url, after_ms);
    let others = masters.iter().enumerate().filter(|(other, _)| *other != index);
    let polls = others.map(|(_, other)| {
        Box::pin(async move {
            let mut delay = first_delay;
            while !other.members().await.is_ok_and(is_confirmed) {
                sleep(delay).await;
                delay += delay / 2;
            }
        })
    });
    select_all(polls).await;
}

/// Whether the master that reported `members` is in contact with a quorum, but not with the member at
/// `url`. Only a leader reports contacts, and one without a quorum may be the one that is cut off.
pub(crate) fn is_lost(members: &[v1::Member], url: &str, after_ms: u64) -> bool {
    let in_contact = |member: &v1::Member| member.last_contact_ms.is_some_and(|ms| ms < after_ms);
    let voters = || members.iter().filter(|member| !member.learner);
    let has_quorum = voters().filter(|voter| in_contact(voter)).count() > voters().count() / 2;
    let at_url =
        |member: &v1::Member| member.client_url.trim_end_matches('/') == url.trim_end_matches('/');
    has_quorum && members.iter().any(|member| at_url(member) && !in_contact(member))
}

#[cfg(test)]
#[path = "probe_test.rs"]
mod tests;
