//! Settings of the pod bridge that Docker does not make.

use tracing::debug;

use crate::{enable_bridge_netfilter, link_index, links};

/// Passes the bridge's traffic through netfilter, so that replies from Services are reverse-NATed.
pub async fn enable_netfilter(bridge: &str) {
    if let Err(error) = enable_bridge_netfilter(bridge).await {
        debug!(%error, bridge, "failed to enable netfilter on the pod bridge");
    }
}

/// Lets every pod on a bridge reach itself through a Service.
pub async fn enable_hairpin(bridge: &str) {
    let Some(index) = link_index(bridge) else { return };
    // This fails without root privileges, which the node condition already reports.
    if let Err(error) = links::enable_hairpin(index).await {
        debug!(%error, bridge, "failed to enable hairpin mode");
    }
}
