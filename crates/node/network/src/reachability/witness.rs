//! Probes on behalf of the masters: a few agents probe the nodes that are not Ready, so that the
//! leader can tell dead nodes from a fault in the masters' own network.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use futures::future::join_all;
use quorate_assignments::NodeRoutes;
use quorate_objects::fnv;
use quorate_objects::pod_network::WITNESSES;
use tokio::sync::watch;
use tokio::time::sleep;

use super::verdicts::{Target, Verdicts};
use super::{BATCH_SIZE, bridge_of, probe};

/// Whether each node answers. A node is absent until it has answered or is unreachable.
pub type Answers = HashMap<String, bool>;

/// The nodes that the node at `own` probes: none unless it is a witness. Those are the first Ready
/// nodes by the hash of their address, so the choice needs no message and favours no subnet.
fn targets(own: &str, routes: &NodeRoutes) -> Vec<Target> {
    let rank = fnv(own.as_bytes());
    let ready = routes.values().filter(|route| route.answers_checks);
    if ready.filter(|route| fnv(route.address.as_bytes()) < rank).count() >= WITNESSES {
        return Vec::new();
    }
    let silent = routes.iter().filter(|(_, route)| !route.answers_checks && route.address != own);
    let targets = silent.filter_map(|(node, route)| {
        Some(Target { node: node.clone(), bridge: bridge_of(route)?, is_ready: false })
    });
    targets.collect()
}

/// Publishes the results after every batch, changed or not, because masters let them expire.
pub async fn run(
    own: IpAddr,
    mut overlay: watch::Receiver<impl AsRef<NodeRoutes>>,
    report: watch::Sender<Answers>,
) {
    if own.is_loopback() {
        return;
    }
    let own = own.to_string();
    let (mut verdicts, mut answers) = (Verdicts::default(), Answers::new());
    loop {
        let round = targets(&own, overlay.borrow_and_update().as_ref());
        let round = verdicts.begin_round(round, false);
        let names: HashSet<&str> = round.iter().map(|one| one.node.as_str()).collect();
        answers.retain(|node, _| names.contains(node.as_str()));
        if round.is_empty() && overlay.changed().await.is_err() {
            return;
        }
        for batch in round.chunks(BATCH_SIZE) {
            let next = sleep(probe::TIMEOUT);
            let probes = Vec::from_iter(batch.iter().map(|one| probe::answers(one.bridge)));
            let results = join_all(probes).await;
            for (target, result) in batch.iter().zip(results) {
                let Ok(answered) = result else {
                    answers.remove(&target.node);
                    continue;
                };
                verdicts.record(&target.node, answered);
                if answered {
                    answers.insert(target.node.clone(), true);
                }
            }
            answers.extend(verdicts.unreachable().into_iter().map(|node| (node, false)));
            report.send_replace(answers.clone());
            next.await;
        }
    }
}

#[cfg(test)]
#[path = "witness_test.rs"]
mod tests;
