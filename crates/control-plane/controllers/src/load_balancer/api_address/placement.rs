//! Placement of the API address: chooses the master that holds it. No I/O.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use super::health::{Health, PROBE_INTERVAL};

/// How long a master must be healthy before it takes the address from one with a lower priority.
const FAILBACK_DELAY: Duration = Duration::from_secs(30);

/// A master whose machine has an agent that can announce addresses.
pub(super) struct Candidate<'a> {
    pub url: &'a str,
    pub health: Health,
    pub priority: u32,
    pub node: &'a str,
    pub node_address: &'a str,
    pub node_ready: bool,
}

impl Candidate<'_> {
    fn is_healthy(&self) -> bool {
        self.health == Health::Serving && self.node_ready
    }

    /// Whether the master must give up the address but still serves its open connections.
    pub fn is_draining(&self) -> bool {
        self.health == Health::Stopping || (self.health == Health::Serving && !self.node_ready)
    }
}

/// Failure detector for the master that holds the address.
pub(super) struct Placement {
    grace: Duration,
    /// The holder's node, and when its current run of failed probes was first seen.
    failing: Option<(String, Instant)>,
    /// The node of the best healthy master, and since when it has been that.
    best: Option<(String, Instant)>,
}

impl Placement {
    pub fn new(grace: Duration) -> Self {
        Self { grace, failing: None, best: None }
    }

    /// Chooses the next holder. A move resets connections, so a single failed probe never causes
    /// one, the address fails back only to a higher leader priority, and it leaves its `present`
    /// node only for a healthy master.
    pub fn choose<'a>(
        &mut self,
        candidates: &'a [Candidate<'a>],
        present: Option<&str>,
        now: Instant,
    ) -> Option<&'a Candidate<'a>> {
        let holder = candidates.iter().find(|one| Some(one.node) == present);
        let healthy = candidates.iter().filter(|one| one.is_healthy());
        let best = healthy.min_by_key(|one| Reverse(one.priority));
        let steady = self.steady_priority(best, now);
        if holder.is_some_and(|holder| self.keeps(holder, now) && Some(holder.priority) >= steady) {
            return holder;
        }
        best.or(holder)
    }

    /// The priority of `best`, once it has been the best for [`FAILBACK_DELAY`].
    fn steady_priority(&mut self, best: Option<&Candidate<'_>>, now: Instant) -> Option<u32> {
        let earlier = self.best.take();
        let best = best?;
        let since = earlier.filter(|(node, _)| node == best.node).map_or(now, |(_, since)| since);
        self.best = Some((best.node.to_owned(), since));
        (now.duration_since(since) >= FAILBACK_DELAY).then_some(best.priority)
    }

    fn keeps(&mut self, holder: &Candidate<'_>, now: Instant) -> bool {
        let earlier = self.failing.take().filter(|(node, _)| node == holder.node);
        let grace = match holder.health {
            Health::Serving => return holder.node_ready,
            Health::Stopping | Health::Unconfigured => return false,
            Health::Down => PROBE_INTERVAL,
            Health::Unready => self.grace,
        };
        let since = earlier.map_or(now, |(_, since)| since);
        self.failing = Some((holder.node.to_owned(), since));
        holder.node_ready && now.duration_since(since) < grace
    }
}

#[cfg(test)]
mod tests {
    use super::Health::{Down, Serving, Stopping, Unconfigured, Unready};
    use super::*;

    const GRACE: Duration = Duration::from_secs(2);

    fn candidate(node: &str, health: Health) -> Candidate<'_> {
        Candidate { url: "", health, priority: 50, node, node_address: "", node_ready: true }
    }

    /// The holder after each probe of masters a and b. Times are in milliseconds; a is the initial
    /// holder.
    fn holders(probes: &[(u64, Health, Health)]) -> String {
        let (mut placement, start) = (Placement::new(GRACE), Instant::now());
        let mut holder = "a".to_owned();
        let step = |&(ms, a, b): &(u64, Health, Health)| {
            let all = [candidate("a", a), candidate("b", b)];
            let now = start + Duration::from_millis(ms);
            holder = placement.choose(&all, Some(&holder), now).unwrap().node.to_owned();
            holder.clone()
        };
        probes.iter().map(step).collect()
    }

    #[test]
    fn address_fails_over_without_failback() {
        for (health, ms) in [(Down, 250), (Unready, 2000)] {
            let probes = [(0, health, Serving), (ms, health, Serving), (9000, Serving, Serving)];
            assert_eq!(holders(&probes), "abb");
        }
        assert_eq!(holders(&[(0, Stopping, Serving)]), "b");
        assert_eq!(holders(&[(0, Unconfigured, Serving)]), "b");
    }

    #[test]
    fn address_prefers_a_higher_priority() {
        for (priority, expected) in [(0, ["b", "a", "b"]), (50, ["a", "a", "a"])] {
            let all = [Candidate { priority, ..candidate("a", Serving) }, candidate("b", Serving)];
            let (mut placement, now) = (Placement::new(GRACE), Instant::now());
            let steps = [(None, now), (Some("a"), now), (Some("a"), now + FAILBACK_DELAY)];
            let chosen =
                steps.map(|(present, at)| placement.choose(&all, present, at).unwrap().node);
            assert_eq!(chosen, expected);
        }
    }

    #[test]
    fn slow_master_keeps_address_within_grace() {
        let probes = [(0, Unready), (1900, Unready), (2100, Serving), (9000, Unready)];
        assert_eq!(holders(&probes.map(|(ms, health)| (ms, health, Serving))), "aaaa");
    }

    #[test]
    fn the_address_moves_only_to_a_healthy_master() {
        let probes = [(0, Down, Unready), (9000, Down, Unconfigured), (9001, Down, Serving)];
        assert_eq!(holders(&probes), "aab");
    }

    #[test]
    fn master_with_failed_agent_drains_connections() {
        let all =
            [Candidate { node_ready: false, ..candidate("a", Serving) }, candidate("b", Serving)];
        let holder = Placement::new(GRACE).choose(&all, Some("a"), Instant::now());
        assert_eq!(holder.unwrap().node, "b");
        assert!(all[0].is_draining());
        assert!(!candidate("a", Unready).is_draining());
    }
}
