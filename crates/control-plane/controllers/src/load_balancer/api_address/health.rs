//! Health probes for the API address: every master checks itself, and the leader polls the results.

use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Endpoints;
use parking_lot::Mutex;
use quorate_objects::api_address::{NAME, NAMESPACE};
use quorate_objects::kinds;
use quorate_pki::LiveTls;
use quorate_registry::{PeerTopic, Registry};
use quorate_store::{AlarmKind, Member, Role, SharedStore};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::api_access::subsets;

const TOPIC: &str = "api-address";
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// A probe that fails faster than this was refused and did not time out: the store scales timeouts
/// with `--heartbeat-ms`, but never below a tenth.
const REFUSAL_TIME: Duration = Duration::from_millis(50);
/// How long a passed self-check stays valid. It must expire, because the Raft thread answers probes
/// even if the API's runtime hangs.
const CHECK_LIFETIME: Duration = Duration::from_secs(1);
/// How long a master that shuts down waits for the address to move.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time for the agents to apply a move.
const PROPAGATION_DELAY: Duration = Duration::from_millis(300);

/// The result of probing one master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Serving,
    /// The master is shutting down and draining its requests.
    Stopping,
    /// The master failed its self-check, or the probe timed out.
    Unready,
    /// The probe was refused, as when the process has exited.
    Down,
    /// The master has a different `--api-address` or none, or runs a release without the flag.
    Unconfigured,
}

/// This master's health check for the API address, and the leader's prober.
pub struct ApiAddressHealth {
    /// This master's `--api-address`.
    pub(super) address: Option<Ipv4Addr>,
    store: SharedStore,
    registry: Registry,
    passed_at: Mutex<Option<Instant>>,
    stopping: AtomicBool,
}

impl fmt::Debug for ApiAddressHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiAddressHealth").field("address", &self.address).finish_non_exhaustive()
    }
}

impl PeerTopic for ApiAddressHealth {
    fn reply(&self, address: Value) -> Value {
        if self.address.is_none_or(|own| address.as_str() != Some(&own.to_string())) {
            Value::Null
        } else if self.stopping.load(Ordering::Relaxed) {
            "stopping".into()
        } else if self.passed_at.lock().is_some_and(|at| at.elapsed() < CHECK_LIFETIME) {
            "serving".into()
        } else {
            "unready".into()
        }
    }
}

impl ApiAddressHealth {
    /// Creates the health check and registers it to answer the leader's probes.
    #[must_use]
    pub fn new(address: Option<Ipv4Addr>, store: SharedStore, registry: Registry) -> Arc<Self> {
        let (passed_at, stopping) = (Mutex::default(), AtomicBool::new(false));
        let health = Arc::new(Self { address, store, registry, passed_at, stopping });
        let handler: Arc<dyn PeerTopic> = health.clone();
        health.registry.serve_peer_topic(TOPIC, Arc::downgrade(&handler));
        health
    }

    /// Repeats the self-check until dropped. Returns at once on a master without an API address.
    pub async fn run(self: Arc<Self>, tls: LiveTls) {
        let Some(host) = self.address.map(|address| address.to_string()) else { return };
        loop {
            let status = self.store.status();
            let passed = status.leadership.leader.is_some()
                && status.role != Role::Learner
                && !status.disk_stalled
                && status.own_alarms().all(|alarm| alarm != AlarmKind::Corrupt)
                && self.registry.cache().synced()
                && tls.current().info().is_some_and(|info| info.hosts.contains(&host));
            *self.passed_at.lock() = passed.then(Instant::now);
            quorate_host::tick(PROBE_INTERVAL).await;
        }
    }

    /// Gives up the address before a graceful shutdown, and waits briefly until it has moved.
    pub async fn release(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        let status = self.store.status();
        let Some(own) = status.members.iter().find(|one| one.member.id == status.id) else {
            return;
        };
        let own = Some(subsets(std::slice::from_ref(&own.member.client_url)));
        let holds = || {
            let object = self.registry.cache().get(&kinds::ENDPOINTS, NAMESPACE, NAME);
            let endpoints = object.and_then(|object| object.typed::<Endpoints>().ok());
            endpoints.is_some_and(|endpoints| endpoints.subsets == own)
        };
        if status.members.len() == 1 || !holds() {
            return;
        }
        let moved = async {
            while holds() {
                sleep(RELEASE_POLL_INTERVAL).await;
            }
        };
        match timeout(RELEASE_TIMEOUT, moved).await {
            Ok(()) => sleep(PROPAGATION_DELAY).await,
            Err(_) => tracing::warn!("failed to move the API address before shutdown"),
        }
    }

    /// Probes all masters. This master is first in the result.
    pub(super) async fn probe(&self, address: Ipv4Addr) -> Vec<(Member, Health)> {
        let (request, start) = (Value::from(address.to_string()), Instant::now());
        let mut replies = self.registry.ask_peers(TOPIC, request.clone(), PROBE_TIMEOUT).await;
        let missing = if start.elapsed() < REFUSAL_TIME { Health::Down } else { Health::Unready };
        let mut status = self.store.status();
        replies.push((status.id, Some(self.reply(request))));
        status.members.sort_by_key(|one| one.member.id != status.id);
        let with_health = |member: Member| {
            let reply = replies.iter().find(|(id, _)| *id == member.id);
            let health = match reply.map(|(_, reply)| reply.as_ref().and_then(Value::as_str)) {
                Some(Some("serving")) => Health::Serving,
                Some(Some("stopping")) => Health::Stopping,
                Some(Some(_)) => Health::Unready,
                Some(None) => Health::Unconfigured,
                None => missing,
            };
            (member, health)
        };
        status.members.into_iter().map(|one| with_health(one.member)).collect()
    }
}
