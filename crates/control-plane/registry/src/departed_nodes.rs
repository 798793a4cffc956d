//! Expiry of what a master remembers of deleted nodes and of agents' earlier boots.
//!
//! It is periodic because an agent may outlive its Node, or connect without ever getting one.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use quorate_objects::kinds;

use crate::registry::Registry;

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Far longer than the silence after which admission considers an agent dead.
const RETENTION: Duration = Duration::from_secs(600);

pub(crate) async fn run(registry: Registry) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let nodes = registry.cache().list(&kinds::NODE, None);
        let names: HashSet<&str> = nodes.iter().map(|node| node.name()).collect();
        let keep = |name: &str, age: Duration| age < RETENTION || names.contains(name);
        registry.heartbeats().retain(Instant::now(), keep);
        registry.fencing_leases().retain(keep);
    }
}
