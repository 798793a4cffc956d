//! Pod networking: the node's bridge, pod IP allocation, the overlay between machines, cluster DNS,
//! Services, floating addresses, NetworkPolicy, and the repair and check of all of it.

pub mod bridge;
mod check;
pub mod command;
pub mod dns;
pub mod floating;
mod health_check;
pub mod host;
pub mod inputs;
pub mod ipam;
mod links;
pub mod manager;
mod netlink;
pub mod netns;
pub mod overlay;
pub mod policy;
pub mod proxy;
mod quarantine;
pub mod services;

use tokio::sync::watch;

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
