//! A partition that outlasts the liveness goals: the majority must serve the clients of a master that
//! is cut off from it.

use anyhow::Result;
use quorate_chaos::evidence::Evidence;
use quorate_chaos::objects::create_if_absent;
use quorate_chaos::run::converge::{CONVERGENCE_TIMEOUT, goal};
use quorate_client::{Event, WatchOptions};
use quorate_objects::kinds;
use serde_json::json;
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::world::{Condition, Direction, Imposed, LinkFault, trace};

const NAME: &str = "after-the-partition";

/// Opens a watch on a master, cuts that master off from the others, and expects the watch to deliver a
/// later write. The partition lasts until the result is dropped.
pub(super) async fn begin(
    cluster: &Cluster,
    choice: usize,
    evidence: &mut Evidence,
) -> Result<Imposed> {
    let masters = cluster.masters();
    let victim = &masters[choice % masters.len()];
    let addresses = || cluster.master_machines.iter().map(|machine| machine.address);
    let position = addresses().take_while(|address| *address != victim.address).count();
    let client = cluster.client(u32::try_from(position)?)?;
    let options = WatchOptions { namespace: "default".into(), ..WatchOptions::default() };
    let mut watch = client.watch(&kinds::SERVICE_ACCOUNT, options);
    while !matches!(watch.next().await?, Event::Bookmark(_)) {}

    trace::event("run", &format!("{} stays cut off from the masters", victim.name));
    let peers = addresses().filter(|address| *address != victim.address).collect();
    let partition =
        victim.impose(Condition::Link { peers, direction: Direction::Both, fault: LinkFault::Cut });
    let metadata = json!({"name": NAME, "namespace": "default"});
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata});
    let create = async || create_if_absent(&client, &account).await;
    goal(evidence, "the majority acknowledges a write", CONVERGENCE_TIMEOUT, create).await;
    let mut delivered = async || -> Result<()> {
        while !matches!(watch.next().await?, Event::Added(object) if object.name == NAME) {}
        Ok(())
    };
    goal(evidence, "a watch leaves a master that is cut off", CONVERGENCE_TIMEOUT, async || {
        timeout(CONVERGENCE_TIMEOUT, delivered()).await?
    })
    .await;
    Ok(partition)
}
