//! Connection handover for floating addresses that move off a node that is shutting down.
//!
//! Only the previous announcer has conntrack entries for the connections that were open when the
//! address moved. This node would reset them, so it forwards their packets to that node until it is
//! gone.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;
use quorate_objects::load_balancer::condition;
use tracing::warn;

use crate::command::run_with;

/// The Service condition whose message is the address of the previous announcer.
const DRAINING: &str = "quorate.dev/Draining";

/// The previous announcer of each floating address.
pub(super) type Predecessors = BTreeMap<Ipv4Addr, Ipv4Addr>;

pub(super) fn predecessor(service: &Service) -> Option<Ipv4Addr> {
    condition(service, DRAINING)?.message.parse().ok()
}

/// Handover rules. They have their own nftables table, so that on a kernel without `nft_dup_ipv4`
/// nothing else fails.
pub(super) struct Handover {
    table: String,
    /// `None` until the first apply, which replaces any table left by a previous agent.
    applied: Option<Predecessors>,
}

impl Handover {
    pub(super) fn new(services_table: &str) -> Self {
        Self { table: format!("{services_table}_handover"), applied: None }
    }

    /// Applies the rules. A failure is not retried, because the connections would already have been
    /// reset.
    pub(super) async fn apply(&mut self, wanted: &Predecessors) {
        if self.applied.as_ref() == Some(wanted) {
            return;
        }
        let result = run_with("nft", &["-f", "-"], &script(&self.table, wanted)).await;
        if let Some(error) = result.err().filter(|_| !wanted.is_empty()) {
            warn!(%error, "failed to hand over connections of floating addresses; they will break");
        }
        self.applied = Some(wanted.clone());
    }
}

/// The chain runs after conntrack and before the Services' DNAT. `dup` sends the packet, unchanged,
/// to a neighbour.
fn script(table: &str, wanted: &Predecessors) -> String {
    let mut text = format!("add table ip {table}\ndelete table ip {table}\n");
    if wanted.is_empty() {
        return text;
    }
    let chain = format!("ip {table} prerouting");
    // Writing to a string cannot fail.
    let _ = writeln!(text, "add table ip {table}");
    let _ = writeln!(text, "add chain {chain} {{ type filter hook prerouting priority -150; }}");
    for (address, previous) in wanted {
        let unknown = "tcp flags & syn == 0 ct state new,invalid";
        let _ =
            writeln!(text, "add rule {chain} ip daddr {address} {unknown} dup to {previous} drop");
    }
    text
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn nft_accepts_the_handover() {
        let script = super::script("t", &[([192, 0, 2, 80].into(), [192, 0, 2, 2].into())].into());
        assert_eq!(crate::command::nft_rejection(&script).await, None);
    }
}
