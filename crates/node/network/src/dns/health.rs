//! Tracks which upstream DNS servers are down, and when to probe them again. No I/O.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tracing::{info, warn};

use super::Transport;

/// Minimum interval between probes of a server that is down.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_TRACKED: usize = 64;

/// The servers that are down, per transport, each with the time of its next probe.
#[derive(Default)]
pub struct Health(HashMap<(SocketAddr, Transport), Instant>);

impl Health {
    /// Moves the servers that are down to the end, and returns those that are due for a probe.
    pub fn order(
        &mut self,
        servers: &mut [SocketAddr],
        transport: Transport,
        now: Instant,
    ) -> Vec<SocketAddr> {
        servers.sort_by_key(|server| self.0.contains_key(&(*server, transport)));
        let mut due = Vec::new();
        for server in servers.iter().copied() {
            if let Some(next) = self.0.get_mut(&(server, transport))
                && *next <= now
            {
                *next = now + PROBE_INTERVAL;
                due.push(server);
            }
        }
        due
    }

    /// Records that a server did not respond to a query that another one answered.
    pub fn failed(&mut self, server: SocketAddr, transport: Transport, now: Instant) {
        if self.0.len() >= MAX_TRACKED {
            self.0.clear();
        }
        if self.0.insert((server, transport), now + PROBE_INTERVAL).is_none() {
            warn!(%server, ?transport, "upstream DNS server is down; preferring the others");
        }
    }

    pub fn responded(&mut self, server: SocketAddr, transport: Transport) {
        if self.0.remove(&(server, transport)).is_some() {
            info!(%server, ?transport, "upstream DNS server recovered");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn down_server_goes_last_until_recovered() {
        let [first, second] = [1, 2].map(|host: u8| SocketAddr::from(([127, 0, 0, host], 53)));
        let (mut health, start) = (Health::default(), Instant::now());
        let order = |health: &mut Health, transport: Transport, now: Instant| {
            let mut servers = [first, second];
            let due = health.order(&mut servers, transport, now);
            (servers[0], due)
        };
        health.failed(first, Transport::Udp, start);
        assert_eq!(order(&mut health, Transport::Udp, start), (second, vec![]));
        assert_eq!(order(&mut health, Transport::Tcp, start), (first, vec![]));
        let later = start + PROBE_INTERVAL;
        assert_eq!(order(&mut health, Transport::Udp, later), (second, vec![first]));
        assert_eq!(order(&mut health, Transport::Udp, later), (second, vec![]));
        health.responded(first, Transport::Udp);
        assert_eq!(order(&mut health, Transport::Udp, later), (first, vec![]));
    }
}
