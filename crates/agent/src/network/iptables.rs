//! iptables rules that let traffic between nodes' pods, and traffic to Services, through Docker's
//! firewall. A drop in Docker's tables cannot be overruled from a table of ours.

use std::sync::atomic::{AtomicBool, Ordering};

use tracing::{debug, warn};

use super::command::run;

/// Bit of the connection mark that the nftables rules set on connections to a Service.
pub const SERVICE_MARK: &str = "0x4000";

/// Table, chain and rule. They accept traffic between the `qr+` interfaces (the bridges of this
/// host's nodes, and the VXLAN device) and keep its source IP. They are the same for every agent
/// on the host, and stay when the agents exit.
const RULES: [(&str, &str, &[&str]); 4] = [
    ("filter", "DOCKER-USER", &["-m", "connmark", "--mark", "0x4000/0x4000", "-j", "ACCEPT"]),
    ("filter", "DOCKER-USER", &["-i", "qr+", "-o", "qr+", "-j", "ACCEPT"]),
    ("nat", "POSTROUTING", &["-o", "qr+", "-j", "ACCEPT"]),
    // Since Docker 28.
    ("raw", "PREROUTING", &["-i", "qr+", "-j", "ACCEPT"]),
];

/// Lets packets pass between pods of different nodes. Idempotent; warns once when it cannot.
pub async fn allow_between_nodes() {
    static WARNED: AtomicBool = AtomicBool::new(false);
    for (table, chain, rule) in RULES {
        let with = |verb: &'static str| [&["-w", "5", "-t", table, verb, chain], rule].concat();
        if run("iptables", &with("-C")).await.is_ok() {
            continue;
        }
        match run("iptables", &with("-I")).await {
            Ok(_) => debug!(table, "installed iptables rule for cross-node pod traffic"),
            Err(error) if !WARNED.swap(true, Ordering::Relaxed) => warn!(
                error,
                remedy = %format!("as root: iptables -t {table} -I {chain} {}", rule.join(" ")),
                "failed to install iptables rule; cross-node pod traffic may be dropped"
            ),
            Err(_) => {}
        }
    }
}
