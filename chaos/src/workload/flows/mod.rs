//! Service flow workload: TCP, UDP and DNS traffic from a pod to Services. Clients and echo servers
//! run in the harness, on sockets that it creates in the pods' network namespaces.

mod client;
mod echo;
mod namespace;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use parking_lot::Mutex;
use quorate_testkit::wait_for;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::evidence::{FlowFailure, FlowStep};
use crate::history::{Clock, Nanos};
use client::{FlowClient, Kind};
pub(crate) use namespace::Namespace;

/// Pause after each request of a flow.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// A request without a response for this long has failed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a new Service to start working, and of each attempt to use it.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
const SETUP_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// A Service whose endpoints are echo servers.
#[derive(Clone, Debug)]
pub(crate) struct EchoService {
    /// Its name in the namespace `default`.
    pub(crate) name: &'static str,
    /// Its ClusterIP and port, for TCP and UDP.
    pub(crate) address: SocketAddrV4,
    /// The IPs of its pods.
    pub(crate) endpoints: Vec<Ipv4Addr>,
}

/// Where the flows run.
#[derive(Debug)]
pub(crate) struct Topology {
    /// The client pod.
    pub(crate) client: Namespace,
    /// Its DNS server.
    pub(crate) dns: SocketAddrV4,
    /// The server pods, with the addresses to listen on.
    pub(crate) servers: Vec<(Namespace, SocketAddrV4)>,
    /// Each gets one flow of every kind.
    pub(crate) services: Vec<EchoService>,
}

#[derive(Debug, Default)]
struct Results {
    /// Since when `responses` counts.
    since: Nanos,
    responses: BTreeMap<String, u64>,
    failures: Vec<FlowFailure>,
}

#[derive(Debug)]
pub(crate) struct Flows {
    clock: Clock,
    results: Arc<Mutex<Results>>,
    cancel: CancellationToken,
    clients: JoinSet<()>,
    servers: JoinSet<()>,
}

impl Flows {
    /// Starts the servers and clients, and waits until every flow has had a response.
    pub(crate) async fn start(topology: Topology, clock: Clock) -> Result<Self> {
        let mut flows = Self {
            clock,
            results: Arc::default(),
            cancel: CancellationToken::new(),
            clients: JoinSet::new(),
            servers: JoinSet::new(),
        };
        for (pod, address) in topology.servers {
            // Tasks "TCP echo server" and "UDP echo server": if one ends, its flows fail.
            flows.servers.spawn(echo::serve_tcp(pod.listen(address).await?, *address.ip()));
            flows.servers.spawn(echo::serve_udp(pod.bind_udp(address).await?, *address.ip()));
        }
        for service in &topology.services {
            // Lookups come first: once they succeed, the client's node knows the Service.
            for kind in [Kind::Lookups(topology.dns), Kind::Tcp, Kind::Udp, Kind::Connects] {
                flows.add(topology.client, kind, service).await?;
            }
        }
        Ok(flows)
    }

    async fn add(&mut self, pod: Namespace, kind: Kind, service: &EchoService) -> Result<()> {
        let name = kind.flow_name(service.name);
        let (client, _) = wait_for(&name, SETUP_TIMEOUT, async || {
            let open = FlowClient::open(pod, kind, service.clone());
            timeout(SETUP_ATTEMPT_TIMEOUT, open).await.context("no response")?
        })
        .await?;
        self.results.lock().responses.insert(name.clone(), 0);
        let results = Arc::clone(&self.results);
        // Task "flow": ends when cancelled or at its first failure, which it records.
        self.clients.spawn(run(name, client, self.clock, results, self.cancel.clone()));
        Ok(())
    }

    /// Restarts the count of responses, once a step's faults are active.
    pub(crate) fn reset_counts(&self) {
        let mut results = self.results.lock();
        results.since = self.clock.now();
        results.responses.values_mut().for_each(|count| *count = 0);
    }

    /// The traffic since [`Flows::reset_counts`], for the step that began at `from`.
    pub(crate) fn step(&self, faults: &str, from: Nanos) -> FlowStep {
        let results = self.results.lock();
        FlowStep {
            faults: faults.to_owned(),
            from,
            active_ms: (self.clock.now() - results.since) / 1_000_000,
            responses: results.responses.clone(),
            late_ms: 0,
        }
    }

    /// Waits for the requests in flight, closes all sockets and returns the failures.
    pub(crate) async fn stop(mut self) -> Vec<FlowFailure> {
        self.cancel.cancel();
        while self.clients.join_next().await.is_some() {}
        self.servers.shutdown().await;
        std::mem::take(&mut self.results.lock().failures)
    }
}

async fn run(
    name: String,
    mut client: FlowClient,
    clock: Clock,
    results: Arc<Mutex<Results>>,
    cancel: CancellationToken,
) {
    while !cancel.is_cancelled() {
        let sent = clock.now();
        let result = tokio::select! {
            biased;
            result = client.request() => result,
            () = response_timeout() => Err(anyhow!("no response within {RESPONSE_TIMEOUT:?}")),
        };
        if let Err(error) = result {
            let failure = FlowFailure { flow: name, sent, error: format!("{error:#}") };
            results.lock().failures.push(failure);
            return;
        }
        *results.lock().responses.entry(name.clone()).or_default() += 1;
        sleep(REQUEST_INTERVAL).await;
    }
}

/// Sleeps for [`RESPONSE_TIMEOUT`] in slices, so that a stall of the test machine uses up only one.
async fn response_timeout() {
    const SLICES: u32 = 50;
    for _ in 0..SLICES {
        sleep(RESPONSE_TIMEOUT / SLICES).await;
    }
}
