//! Pod IP address management (IPAM). IPs are allocated round-robin to delay reuse: clients with
//! stale endpoints still connect to a deleted pod's IP, endpoints are not updated while there is no
//! leader, and such clients must not reach a different pod.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_objects::net::Ipv4Net;
use quorate_objects::pod;

/// Offset 0 is the network address and offset 1 the bridge.
const FIRST_POD_OFFSET: u64 = 2;
/// Addresses reserved at the end of the CIDR: the network check's probe and the broadcast address.
const RESERVED_AT_END: u64 = 2;

/// The address of the network check's probe, which is never allocated to a pod.
#[must_use]
pub fn probe_address(range: Ipv4Net) -> Option<Ipv4Addr> {
    let offset = range.size().checked_sub(RESERVED_AT_END)?;
    range.nth(offset).filter(|_| offset >= FIRST_POD_OFFSET)
}

/// Allocates IPs from the node's pod CIDR round-robin, so that a released IP is reused last.
#[derive(Default)]
pub struct IpAllocator {
    /// The most recently allocated IP.
    last: Mutex<Option<Ipv4Addr>>,
}

impl IpAllocator {
    /// Chooses the IP to request from the container engine; `None` lets the engine choose. A pod
    /// keeps the IP that it `had`; a new pod gets the next IP that is not used by `pods`.
    pub fn choose<'a>(
        &self,
        range: Ipv4Net,
        had: Option<Ipv4Addr>,
        pods: impl Iterator<Item = &'a Arc<Pod>>,
    ) -> Option<Ipv4Addr> {
        let count = range.size().saturating_sub(FIRST_POD_OFFSET + RESERVED_AT_END);
        let place = |address: Ipv4Addr| {
            let offset = address.to_bits().checked_sub(range.network().to_bits())?;
            u64::from(offset).checked_sub(FIRST_POD_OFFSET).filter(|place| *place < count)
        };
        if let Some(had) = had.filter(|had| place(*had).is_some()) {
            return Some(had);
        }
        // A terminal pod's IP is free: its network is gone, and no Service lists it as an endpoint.
        let taken: BTreeSet<Ipv4Addr> = pods
            .filter(|pod| !pod::is_terminal(pod))
            .filter_map(|pod| pod::pod_ip(pod)?.parse::<Ipv4Addr>().ok())
            .filter(|address| place(*address).is_some())
            .collect();
        let mut last = self.last.lock();
        // After an agent restart `last` is unknown, so resume after the highest IP in use.
        let begin = last.or(taken.last().copied()).and_then(place).map_or(0, |place| place + 1);
        let next = (0..count)
            .filter_map(|step| range.nth(FIRST_POD_OFFSET + (begin + step) % count))
            .find(|address| !taken.contains(address));
        *last = next.or(*last);
        next
    }
}

#[cfg(test)]
#[path = "ipam_test.rs"]
mod tests;
