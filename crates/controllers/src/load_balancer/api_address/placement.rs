//! Placement of the API address: chooses the master that holds it. No I/O.

use std::time::{Duration, Instant};

use super::health::{Health, PROBE_INTERVAL};

/// A master whose machine has an agent that can announce addresses.
pub(super) struct Candidate<'a> {
    pub url: &'a str,
    pub health: Health,
    pub node: &'a str,
    pub node_address: &'a str,
    pub node_ready: bool,
}

impl Candidate<'_> {
    fn is_healthy(&self) -> bool {
        self.health == Health::Serving && self.node_ready
    }

    /// Whether it cannot hold the address, but still serves the connections that it has.
    pub fn is_draining(&self) -> bool {
        self.health == Health::Stopping || (self.health == Health::Serving && !self.node_ready)
    }
}

/// The failure detector for the holder.
pub(super) struct Placement {
    grace: Duration,
    /// The holder's node, and the end of the first of its consecutive failed probes.
    failing: Option<(String, Instant)>,
}

impl Placement {
    pub fn new(grace: Duration) -> Self {
        Self { grace, failing: None }
    }

    /// The next holder. A move resets connections, so one failed probe never causes it, and the
    /// address neither moves back nor leaves its `present` node without a healthy successor.
    pub fn choose<'a>(
        &mut self,
        candidates: &'a [Candidate<'a>],
        present: Option<&str>,
        now: Instant,
    ) -> Option<&'a Candidate<'a>> {
        let holder = candidates.iter().find(|one| Some(one.node) == present);
        if holder.is_some_and(|holder| self.keeps(holder, now)) {
            return holder;
        }
        candidates.iter().find(|one| one.is_healthy()).or(holder)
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
        Candidate { url: "", health, node, node_address: "", node_ready: true }
    }

    /// The holder after each probe of the masters a and b, at a time in milliseconds. a begins.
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
    fn a_failed_master_loses_the_address_for_good() {
        for (health, ms) in [(Down, 250), (Unready, 2000)] {
            let probes = [(0, health, Serving), (ms, health, Serving), (9000, Serving, Serving)];
            assert_eq!(holders(&probes), "abb");
        }
        assert_eq!(holders(&[(0, Stopping, Serving)]), "b");
        assert_eq!(holders(&[(0, Unconfigured, Serving)]), "b");
    }

    #[test]
    fn a_slow_master_keeps_the_address() {
        let probes = [(0, Unready), (1900, Unready), (2100, Serving), (9000, Unready)];
        assert_eq!(holders(&probes.map(|(ms, health)| (ms, health, Serving))), "aaaa");
    }

    #[test]
    fn the_address_moves_only_to_a_healthy_master() {
        let probes = [(0, Down, Unready), (9000, Down, Unconfigured), (9001, Down, Serving)];
        assert_eq!(holders(&probes), "aab");
    }

    #[test]
    fn a_master_whose_agent_has_failed_drains() {
        let all =
            [Candidate { node_ready: false, ..candidate("a", Serving) }, candidate("b", Serving)];
        let holder = Placement::new(GRACE).choose(&all, Some("a"), Instant::now());
        assert_eq!(holder.unwrap().node, "b");
        assert!(all[0].is_draining());
        assert!(!candidate("a", Unready).is_draining());
    }
}
