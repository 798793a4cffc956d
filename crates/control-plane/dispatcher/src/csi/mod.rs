//! CSI between a node and the masters: the objects that its agent needs to mount volumes, and the
//! writes that a kubelet would make itself.

pub(crate) mod disks;
mod expansion;
mod node_info;
pub(crate) mod references;

use quorate_proto::v1;
use quorate_registry::{Registry, RegistryError};
use quorate_store::Term;

/// Stores an agent's report. Returns false if the agent should send it again.
pub(crate) async fn write_report(
    registry: &Registry,
    node: &str,
    report: &v1::CsiReport,
    term: Term,
) -> bool {
    let mut done = is_settled(Box::pin(node_info::write(registry, node, report, term)).await);
    for expansion in &report.expansions {
        done &= is_settled(Box::pin(expansion::write(registry, node, expansion, term)).await);
    }
    done
}

fn is_settled(result: Result<(), RegistryError>) -> bool {
    match result {
        Ok(()) | Err(RegistryError::NotFound { .. }) => true,
        Err(RegistryError::Invalid(invalid)) => {
            tracing::error!(%invalid, "rejected invalid CSI report");
            true
        }
        Err(error) => {
            tracing::warn!(%error, "failed to write CSI report");
            false
        }
    }
}

#[cfg(test)]
#[path = "csi_test.rs"]
mod tests;
