//! Node reachability without a leader. Nobody updates EndpointSlices then, so the agent probes the
//! nodes of all endpoints, and leaves out those that do not answer. See docs/reference/outages.md.

pub mod endpoints;
mod probe;
mod verdicts;
pub mod witness;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures::future::join_all;
use quorate_assignments::{NodeRoute, SharedAssignments};
use quorate_objects::net::Ipv4Net;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use self::verdicts::{Target, Verdicts};
use super::{RESYNC_INTERVAL, name_list, publish};

/// Time without a leader before the first probe, so that an ordinary election causes none.
const START_DELAY: Duration = Duration::from_secs(1);
/// Nodes that are probed per [`probe::TIMEOUT`].
const BATCH_SIZE: usize = quorate_objects::pod_network::PROBES_PER_SECOND;

pub type Nodes = BTreeSet<String>;

fn bridge_of(route: &NodeRoute) -> Option<Ipv4Addr> {
    route.range.parse::<Ipv4Net>().ok()?.nth(1)
}

/// The probing task's inputs and output.
pub struct Reachability {
    /// The address at which other nodes reach this node.
    pub own: IpAddr,
    pub assignments: SharedAssignments,
    pub has_leader: watch::Receiver<bool>,
    pub unreachable: watch::Sender<Nodes>,
    /// Why this node cannot probe.
    pub problems: watch::Sender<Vec<String>>,
}

impl Reachability {
    /// Probes whenever there is no leader. A node on a loopback address has no overlay to probe.
    pub async fn run(mut self) {
        if self.own.is_loopback() {
            return;
        }
        loop {
            // Checked in advance, because a node can report nothing without a leader.
            let problem = probe::raw_socket().err().map(|error| {
                format!(
                    "failed to open a socket for probes, so Services keep using dead nodes while \
                     there is no leader: {error}; the agent needs CAP_NET_RAW"
                )
            });
            publish(&self.problems, Vec::from_iter(problem));
            let lost = async { self.has_leader.wait_for(|present| !*present).await.is_ok() };
            let Ok(is_running) = timeout(RESYNC_INTERVAL, lost).await else { continue };
            if !is_running {
                return;
            }
            sleep(START_DELAY).await;
            self.rounds().await;
        }
    }

    /// Runs rounds until no node is left to probe.
    async fn rounds(&self) {
        let (mut verdicts, mut has_warned) = (Verdicts::default(), false);
        loop {
            let has_leader = *self.has_leader.borrow();
            let targets = verdicts.begin_round(self.targets(), has_leader);
            self.report(&verdicts);
            if targets.is_empty() {
                return;
            }
            for batch in targets.chunks(BATCH_SIZE) {
                let next = sleep(probe::TIMEOUT);
                let probes = Vec::from_iter(batch.iter().map(|one| probe::answers(one.bridge)));
                let results = join_all(probes).await;
                for (target, result) in batch.iter().zip(results) {
                    if let (Err(error), false) = (&result, has_warned) {
                        warn!(%error, "failed to probe a node; keeping its endpoints");
                        has_warned = true;
                    }
                    verdicts.record(&target.node, result.unwrap_or(true));
                }
                self.report(&verdicts);
                next.await;
            }
        }
    }

    fn targets(&self) -> Vec<Target> {
        let (slices, routes) = {
            let all = self.assignments.read();
            (all.slices(), all.routes())
        };
        let serving = endpoints::serving_nodes(&slices);
        let own = self.own.to_string();
        let targets = routes.into_iter().filter_map(|(node, route)| {
            let bridge = bridge_of(&route)?;
            let is_wanted = route.address != own && serving.contains(node.as_str());
            is_wanted.then_some(Target { node, bridge, is_ready: route.answers_checks })
        });
        targets.collect()
    }

    fn report(&self, verdicts: &Verdicts) {
        let unreachable = verdicts.unreachable();
        let nodes = name_list(&Vec::from_iter(unreachable.iter().cloned()));
        match (publish(&self.unreachable, unreachable), nodes.is_empty()) {
            (true, false) => warn!(nodes, "failed to reach nodes; avoiding their endpoints"),
            (true, true) => info!("stopped avoiding the endpoints of unreachable nodes"),
            (false, _) => {}
        }
    }
}
