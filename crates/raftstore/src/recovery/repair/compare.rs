//! Divergence check: the leader compares each member's state with its own at the same log index.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::peer as pb;
use quorate_store::{MemberId, StateHash, Store as _};

use super::alarm::corrupt_alarm;
use crate::reads::quorum::is_quorum;
use crate::store::RaftStore;

/// Timeout for a member's answer, and for applying the entries that it has.
const STATE_QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// A member that is catching up cannot be compared for a while.
const ROUNDS_BEFORE_REPORT: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Equal,
    Different,
    /// The leader has no hash for the member's position.
    Impossible,
}

/// Background task that compares at each `interval` while this member leads. It raises the CORRUPT
/// alarm of members that a quorum disagrees with, and reports what it cannot decide.
pub(crate) async fn run(store: Arc<RaftStore>, interval: Duration) {
    let mut rounds = BTreeMap::<MemberId, u32>::new();
    loop {
        tokio::time::sleep(interval).await;
        let leads = store.leadership.borrow().ready.is_some();
        let results = if leads { compare_all(&store).await } else { Vec::new() };
        let members = store.state.membership();
        let diverged = diverged_members(&results, store.id, |some| is_quorum(&members, some));
        for member in &diverged {
            tracing::error!(member, "member state diverged from the majority; raising CORRUPT");
            if let Err(error) = store.set_alarm(corrupt_alarm(*member), true).await {
                tracing::warn!(%error, "failed to raise the CORRUPT alarm");
            }
        }
        rounds.retain(|id, _| results.contains(&(*id, Comparison::Impossible)));
        let mut problems = Vec::new();
        for (id, result) in results {
            let name = members.get_node(&id).map_or("a new master", |node| &node.name);
            if result == Comparison::Impossible {
                let count = rounds.entry(id).or_default();
                *count = count.saturating_add(1);
                if *count >= ROUNDS_BEFORE_REPORT {
                    problems.push(format!(
                        "it cannot compare its data with {name}'s, which is too far behind or \
                         ahead: see the log of {name}"
                    ));
                }
            } else if result == Comparison::Different && diverged.is_empty() {
                problems.push(format!(
                    "its data differs from {name}'s, and no majority shows which is right: start \
                     all masters, or restart the wrong one with --rebuild"
                ));
            }
        }
        for problem in &problems {
            tracing::error!(problem, "failed to confirm that the masters' data is equal");
        }
        *store.unconfirmed.lock() = (!problems.is_empty()).then(|| problems.join("; "));
    }
}

/// Omits members that are unreachable, empty or corrupt, which `status` shows anyway.
async fn compare_all(store: &RaftStore) -> Vec<(MemberId, Comparison)> {
    let others = store.others();
    // Compare each answer as it arrives: under load, hashes expire while a dead member is awaited.
    let compared = others.iter().map(async |(id, node)| {
        let (_, reply) = store.peers.states([(*id, node)], STATE_QUERY_TIMEOUT).await.pop()?;
        if reply.corrupt || !reply.admitted {
            return None;
        }
        Some((*id, compare(store, &reply).await))
    });
    futures::future::join_all(compared).await.into_iter().flatten().collect()
}

async fn compare(store: &RaftStore, reply: &pb::StateReply) -> Comparison {
    // A follower may apply an entry before the leader does.
    let index = reply.applied.map_or(0, |id| id.index);
    let _ = tokio::time::timeout(STATE_QUERY_TIMEOUT, store.state.wait_applied(index)).await;
    match store.state.machine.hash_at_index(index) {
        None => Comparison::Impossible,
        Some(ours) if ours == (StateHash { revision: reply.revision, content: reply.content }) => {
            Comparison::Equal
        }
        Some(_) => Comparison::Different,
    }
}

/// Those that differ if a quorum agrees with the leader; the leader if a quorum differs from it.
fn diverged_members(
    results: &[(MemberId, Comparison)],
    leader: MemberId,
    is_quorum: impl Fn(&[MemberId]) -> bool,
) -> Vec<MemberId> {
    let with = |wanted| results.iter().filter(move |(_, it)| *it == wanted).map(|(id, _)| *id);
    let differ: Vec<_> = with(Comparison::Different).collect();
    if differ.is_empty() || is_quorum(&with(Comparison::Equal).chain([leader]).collect::<Vec<_>>())
    {
        return differ;
    }
    is_quorum(&differ).then_some(leader).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::Comparison::{Different, Equal, Impossible};
    use super::*;

    #[test]
    fn divergence_is_attributed_only_by_majority() {
        let judge = |results: &[Comparison], voters: usize| {
            let results: Vec<_> = (2..).zip(results.iter().copied()).collect();
            diverged_members(&results, 1, |some| some.len() * 2 > voters)
        };
        assert_eq!(judge(&[Equal, Different], 3), [3]);
        assert_eq!(judge(&[Different, Different], 3), [1]);
        assert!(judge(&[Different, Impossible], 3).is_empty());
        assert!(judge(&[Different], 2).is_empty());
        assert!(judge(&[Different, Different], 5).is_empty());
        assert!(judge(&[Equal, Different, Different], 5).is_empty());
    }
}
