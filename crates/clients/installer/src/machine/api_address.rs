//! Checks of the API address against this machine's network, for `init` and `join`.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::time::Duration;

use quorate_objects::api_address::{PORT, Unusable};
use quorate_objects::net::Ipv4Net;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A host on the LAN accepts or refuses a connection within this time, unless it drops the packets.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// Checks that this machine can announce the address, and that no other host responds there.
pub async fn check_unused(address: Ipv4Addr) -> Result<(), Unusable> {
    check_subnet(address)?;
    match timeout(PROBE_TIMEOUT, TcpStream::connect((address, PORT))).await {
        Ok(Err(error)) if error.kind() != ErrorKind::ConnectionRefused => Ok(()),
        Ok(_) => Err(Unusable { address, reason: "is in use by another host".to_owned() }),
        Err(_) => Ok(()),
    }
}

/// Warns if the master that joins on this machine cannot serve the cluster's API address.
pub fn warn_if_unservable(address: Ipv4Addr, has_agent: bool) {
    if !has_agent {
        eprintln!(
            "warning: with --no-agent this master never holds the API address {address}, because \
             agents announce it; keep at least two masters with an agent"
        );
    } else if let Err(Unusable { reason, .. }) = check_subnet(address) {
        eprintln!(
            "warning: the API address {address} {reason}, so it may fail while this master holds \
             it; remove --api-address from MASTER_OPTIONS in this machine's machine.env"
        );
    }
}

fn check_subnet(address: Ipv4Addr) -> Result<(), Unusable> {
    // Without the list nothing is known against the address.
    let Ok(interfaces) = nix::ifaddrs::getifaddrs() else { return Ok(()) };
    let own = interfaces.filter_map(|entry| {
        let mask = entry.netmask?.as_sockaddr_in()?.ip();
        Some((
            entry.address?.as_sockaddr_in()?.ip(),
            u8::try_from(mask.to_bits().count_ones()).ok()?,
        ))
    });
    conflict(address, &own.collect::<Vec<_>>())
        .map_or(Ok(()), |reason| Err(Unusable { address, reason }))
}

/// Why the address does not fit a machine with these addresses and prefix lengths.
fn conflict(address: Ipv4Addr, own: &[(Ipv4Addr, u8)]) -> Option<String> {
    if own.iter().any(|(ip, _)| *ip == address) {
        return Some("is an address of this machine".to_owned());
    }
    let mut subnets = own.iter().map(|(ip, prefix)| Ipv4Net::new(*ip, *prefix));
    let Some(subnet) = subnets.find(|subnet| subnet.contains(address)) else {
        return Some("is in none of this machine's subnets".to_owned());
    };
    let reserved = [subnet.nth(0), subnet.nth(subnet.size() - 1)].contains(&Some(address));
    reserved.then(|| format!("is the network or broadcast address of {subnet}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_host_address_of_a_local_subnet_fits() {
        let own = [(Ipv4Addr::new(192, 0, 2, 1), 25)];
        let reason = |last| conflict(Ipv4Addr::new(192, 0, 2, last), &own);
        assert_eq!(reason(10), None);
        for (last, text) in
            [(1, "of this machine"), (0, "network"), (127, "broadcast"), (200, "none")]
        {
            assert!(reason(last).unwrap().contains(text), "{last}");
        }
    }
}
