//! Checks the CIDRs of a new cluster, which cannot change later.

use quorate_cli::error::{CliError, Result};
use quorate_objects::net::Ipv4Net;

/// Each node gets a /24.
const ADDRESSES_PER_NODE: u64 = 256;

/// Returns how many nodes the pod CIDR has room for.
pub(super) fn check(pods: Ipv4Net, services: Ipv4Net) -> Result<u64> {
    if pods.overlaps(&services) {
        return Err(CliError::local(format!(
            "--pod-cidr {pods} overlaps --service-cidr {services}; choose another range for one of them"
        )));
    }
    match pods.size() / ADDRESSES_PER_NODE {
        0 => Err(CliError::local(format!(
            "--pod-cidr {pods} is too small, because each node needs a /24; a /16 fits 256 nodes"
        ))),
        nodes => Ok(nodes),
    }
}

#[cfg(test)]
#[path = "cidrs_test.rs"]
mod tests;
