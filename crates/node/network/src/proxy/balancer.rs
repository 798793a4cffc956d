//! Load balancer of the service proxy: round-robin from a random start. Endpoints that failed
//! recently are tried last; with `ClientIP` session affinity, the client's previous endpoint is
//! tried first.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// An unreachable endpoint is tried last for this long.
const FAILURE_PENALTY_PERIOD: Duration = Duration::from_secs(2);
/// Clients tracked for session affinity; beyond this, old entries are evicted.
const MAX_AFFINITY_CLIENTS: usize = 10_000;

#[derive(Default)]
struct State {
    next: usize,
    suspects: HashMap<SocketAddr, Instant>,
    clients: HashMap<IpAddr, (SocketAddr, Instant)>,
}

/// Per-frontend balancing state: round-robin position, recent failures and client affinity.
pub struct Balancer {
    state: Mutex<State>,
}

impl Default for Balancer {
    fn default() -> Self {
        let next = usize::from(rand::random::<u16>());
        Self { state: Mutex::new(State { next, ..State::default() }) }
    }
}

impl Balancer {
    /// Endpoints in the order in which to try them.
    #[must_use]
    pub fn order(
        &self,
        backends: &[SocketAddr],
        client: IpAddr,
        affinity: Option<Duration>,
        now: Instant,
    ) -> Vec<SocketAddr> {
        if backends.is_empty() {
            return Vec::new();
        }
        let mut state = self.state.lock();
        let start = state.next % backends.len();
        state.next = state.next.wrapping_add(1);
        let mut order: Vec<SocketAddr> = backends.to_vec();
        order.rotate_left(start);
        state.suspects.retain(|_, since| now.duration_since(*since) < FAILURE_PENALTY_PERIOD);
        order.sort_by_key(|address| state.suspects.contains_key(address));
        if let Some(limit) = affinity {
            let own = state.clients.get(&client);
            let own = own.filter(|(_, since)| now.duration_since(*since) < limit).map(|o| o.0);
            if let Some(position) = order.iter().position(|address| Some(*address) == own) {
                order[..=position].rotate_right(1);
            }
        }
        order
    }

    /// Records a failed connection to an endpoint.
    pub fn failed(&self, address: SocketAddr, now: Instant) {
        self.state.lock().suspects.insert(address, now);
    }

    /// Records a successful connection: clears the endpoint's failure and updates the client's
    /// affinity.
    pub fn connected(
        &self,
        address: SocketAddr,
        client: IpAddr,
        affinity: Option<Duration>,
        now: Instant,
    ) {
        let mut state = self.state.lock();
        state.suspects.remove(&address);
        let Some(limit) = affinity else { return };
        if state.clients.len() >= MAX_AFFINITY_CLIENTS {
            state.clients.retain(|_, (_, since)| now.duration_since(*since) < limit / 2);
            if state.clients.len() >= MAX_AFFINITY_CLIENTS {
                state.clients.clear();
            }
        }
        state.clients.insert(client, (address, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(n: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, n], 80))
    }

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn round_robins_across_endpoints() {
        let (balancer, now) = (Balancer::default(), Instant::now());
        let all = [address(1), address(2), address(3)];
        let mut first: Vec<SocketAddr> =
            (0..6).map(|_| balancer.order(&all, CLIENT, None, now)[0]).collect();
        first.sort_unstable();
        let twice = [1, 1, 2, 2, 3, 3].map(address);
        assert_eq!(first, twice);
        assert!(balancer.order(&[], CLIENT, None, now).is_empty());
    }

    #[test]
    fn failed_endpoint_goes_last_until_penalty_expires() {
        let (balancer, now) = (Balancer::default(), Instant::now());
        let all = [address(1), address(2), address(3)];
        balancer.failed(address(2), now);
        for _ in 0..6 {
            assert_eq!(balancer.order(&all, CLIENT, None, now)[2], address(2));
        }
        let later = now + FAILURE_PENALTY_PERIOD;
        let firsts = (0..3).map(|_| balancer.order(&all, CLIENT, None, later)[0]);
        assert!(firsts.into_iter().any(|first| first == address(2)));
    }

    #[test]
    fn session_affinity_holds_until_timeout() {
        let (balancer, now) = (Balancer::default(), Instant::now());
        let all = [address(1), address(2), address(3)];
        let limit = Some(Duration::from_secs(60));
        balancer.connected(address(3), CLIENT, limit, now);
        for _ in 0..6 {
            assert_eq!(balancer.order(&all, CLIENT, limit, now)[0], address(3));
        }
        let firsts =
            (0..6).map(|_| balancer.order(&all, CLIENT, limit, now + Duration::from_secs(60))[0]);
        assert!(firsts.into_iter().any(|first| first != address(3)));
    }
}
