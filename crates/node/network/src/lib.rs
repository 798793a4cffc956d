// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod bridge;
mod check;
pub mod command;
pub mod condition;
pub mod dns;
pub mod edge;
pub mod floating;
mod health_check;
pub mod host;
pub mod host_ports;
pub mod inputs;
pub mod ipam;
pub mod manager;
pub mod metrics;
mod overlay;
pub mod policy;
mod proxy;
mod quarantine;
mod reachability;
pub mod services;

use std::time::Duration;

use tokio::sync::watch;

/// Interval at which a failed update is retried, and a flushed table is restored.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);

const WIREGUARD_PREFIX: &str = "qr-w";
/// Of the device behind which the network check plays an outside machine. It must not match `qr*`,
/// which firewalls accept.
const OUTSIDE_DEVICE_PREFIX: &str = "qo";

/// Maximum number of names listed in a message; the rest become "and N more".
const MAX_NAMES: usize = 5;

/// Stores a value, and notifies the receivers only if it changed. Returns whether it changed.
fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) -> bool {
    sender.send_if_modified(|old| std::mem::replace(old, value) != *old)
}

fn name_list(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{} and {} more", first.join(", "), rest.len())
        }
        _ => names.join(", "),
    }
}

/// Removes a cluster's tunnel devices, nftables tables and route lock. Its bridges must be gone.
pub async fn purge(cluster: &str) {
    overlay::remove_unused(cluster).await;
    services::remove_tables(cluster).await;
    proxy::routes::remove_lock(cluster);
}
