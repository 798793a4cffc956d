//! The leader's record of fencing leases, shared by the dispatcher, which renews them, and the
//! controller that replaces pods. Kept in memory: a new leader assumes that every lease was renewed
//! when its controllers started.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_store::Term;
use tokio::time::Instant;

/// When each node last asked for a renewal, and which pods get none. One lock orders the two, so a
/// pod is never both renewed and revoked.
#[derive(Default)]
pub struct FencingLeases(Mutex<State>);

#[derive(Default)]
struct State {
    renewed: HashMap<String, Instant>,
    /// The latest renewal dropped from `renewed`. It counts for every node without an entry.
    dropped: Option<Instant>,
    /// The pods whose deletion may be in flight, by uid, with the term of that write.
    revoked: HashMap<String, Term>,
}

impl FencingLeases {
    /// Records a node's request, and returns the uids that it must not be granted. Call this before
    /// confirming leadership and reading the pods.
    pub fn renew(&self, node: &str, term: Term) -> HashSet<String> {
        let mut state = self.0.lock();
        state.renewed.insert(node.to_owned(), Instant::now());
        // A deletion from an earlier term has either been applied, or never will be.
        state.revoked.retain(|_, revoked| *revoked >= term);
        state.revoked.keys().cloned().collect()
    }

    /// Revokes a pod's lease for the rest of `term`, if `wait` has passed since both the node's
    /// last request and `leading_since`.
    ///
    /// # Errors
    /// The time that is left.
    pub fn revoke(
        &self,
        node: &str,
        uid: &str,
        wait: Duration,
        term: Term,
        leading_since: Instant,
    ) -> Result<(), Duration> {
        let mut state = self.0.lock();
        let renewed = state.renewed.get(node).copied().or(state.dropped);
        let last = renewed.map_or(leading_since, |at| leading_since.max(at));
        let left = wait.saturating_sub(last.elapsed());
        if !left.is_zero() {
            return Err(left);
        }
        state.revoked.insert(uid.to_owned(), term);
        Ok(())
    }

    /// Whether the pod's lease was revoked in `term`.
    #[must_use]
    pub fn is_revoked(&self, uid: &str, term: Term) -> bool {
        self.0.lock().revoked.get(uid) == Some(&term)
    }

    /// Keeps the renewals that `keep` accepts, given their node and age. Never shortens a wait.
    pub(crate) fn retain(&self, keep: impl Fn(&str, Duration) -> bool) {
        let mut state = self.0.lock();
        let dropped = state.renewed.extract_if(|node, at| !keep(node, at.elapsed()));
        let latest = dropped.map(|(_, at)| at).max();
        state.dropped = state.dropped.max(latest);
    }

    /// Forgets a pod that no longer exists.
    pub fn forget(&self, uid: &str) {
        self.0.lock().revoked.remove(uid);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const WAIT: Duration = Duration::from_secs(15);
    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn waits_from_the_last_renewal() {
        let (leases, since) = (FencingLeases::default(), Instant::now());
        advance(WAIT * 2).await;
        leases.renew("n1", 1);
        advance(WAIT - SECOND).await;
        leases.renew("n2", 1);
        assert_eq!(leases.revoke("n1", "a", WAIT, 1, since), Err(SECOND));
        assert!(!leases.is_revoked("a", 1));
        advance(SECOND).await;
        assert_eq!(leases.revoke("n1", "a", WAIT, 1, since), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_renewal_still_counts() {
        let (leases, since) = (FencingLeases::default(), Instant::now());
        advance(WAIT * 2).await;
        leases.renew("n1", 1);
        leases.retain(|_, _| false);
        assert!(leases.0.lock().renewed.is_empty());
        assert_eq!(leases.revoke("n1", "a", WAIT, 1, since), Err(WAIT));
    }

    #[tokio::test(start_paused = true)]
    async fn new_leader_waits_in_full() {
        let leases = FencingLeases::default();
        leases.renew("known", 1);
        advance(WAIT * 2).await;
        let since = Instant::now();
        for node in ["known", "unknown"] {
            assert_eq!(leases.revoke(node, "a", WAIT, 3, since), Err(WAIT));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn revocation_lasts_for_its_term() {
        let (leases, since) = (FencingLeases::default(), Instant::now());
        advance(WAIT).await;
        assert_eq!(leases.revoke("n1", "a", WAIT, 1, since), Ok(()));
        assert!(leases.renew("n1", 1).contains("a"));
        assert!(leases.is_revoked("a", 1));
        assert!(leases.renew("n1", 2).is_empty());
    }
}
