//! Kernel settings (sysctls) that pod traffic needs.

use std::fs;
use std::num::NonZero;

use tracing::{debug, info};

const CONNTRACK_MAX: &str = "netfilter/nf_conntrack_max";
/// The conntrack table is sized with kube-proxy's defaults.
const CONNTRACK_PER_CPU: u64 = 32_768;
const MIN_CONNTRACK: u64 = 131_072;
const CONNTRACK_FULL_PERCENT: u64 = 95;

fn read(name: &str) -> Option<u64> {
    fs::read_to_string(format!("/proc/sys/net/{name}")).ok()?.trim().parse().ok()
}

/// Raises the settings that are too low. The network check reports the effects of a failure.
pub fn repair() {
    let cpus = std::thread::available_parallelism().map_or(1, NonZero::get) as u64;
    let minimums = [
        ("ipv4/ip_forward", 1),
        // Without this, an out-of-window TCP segment skips NAT, and its receiver resets the
        // connection.
        ("netfilter/nf_conntrack_tcp_be_liberal", 1),
        (CONNTRACK_MAX, MIN_CONNTRACK.max(cpus * CONNTRACK_PER_CPU)),
    ];
    for (name, value) in minimums {
        if read(name).is_some_and(|present| present < value) {
            match fs::write(format!("/proc/sys/net/{name}"), value.to_string()) {
                Ok(()) => info!(name, value, "raised kernel setting"),
                Err(error) => debug!(name, value, %error, "failed to raise kernel setting"),
            }
        }
    }
}

/// The size of the connection tracking table, if it is nearly full.
pub fn full_conntrack_table() -> Option<u64> {
    let (count, max) = (read("netfilter/nf_conntrack_count")?, read(CONNTRACK_MAX)?);
    (max > 0 && count * 100 >= max * CONNTRACK_FULL_PERCENT).then_some(max)
}
