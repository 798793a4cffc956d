//! IPv4 CIDR type: parsing, containment and subnets.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

/// An IPv4 network, such as `10.144.0.0/16`. Unlike `ipnet`'s, it never has host bits, so equal
/// networks compare and print equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Ipv4Net(ipnet::Ipv4Net);

/// The text is no network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an IPv4 network such as 10.144.0.0/16")]
pub struct NetError(String);

impl Ipv4Net {
    /// The network of `address` with `prefix` bits (at most 32).
    #[must_use]
    pub fn new(address: Ipv4Addr, prefix: u8) -> Self {
        Self(ipnet::Ipv4Net::new_assert(address, prefix.min(32)).trunc())
    }

    /// The first address.
    #[must_use]
    pub fn network(&self) -> Ipv4Addr {
        self.0.network()
    }

    /// The number of bits that are fixed.
    #[must_use]
    pub fn prefix(&self) -> u8 {
        self.0.prefix_len()
    }

    /// How many addresses it holds.
    #[must_use]
    pub fn size(&self) -> u64 {
        1 << (32 - u32::from(self.prefix()))
    }

    /// The address at `offset` from the first.
    #[must_use]
    pub fn nth(&self, offset: u64) -> Option<Ipv4Addr> {
        let offset = u32::try_from(offset).ok().filter(|o| u64::from(*o) < self.size())?;
        Some(Ipv4Addr::from_bits(self.network().to_bits() + offset))
    }

    /// Is the address inside?
    #[must_use]
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        self.0.contains(&address)
    }

    /// Do both hold some address?
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }

    /// The `index`-th network with `prefix` bits inside this one.
    #[must_use]
    pub fn subnet(&self, prefix: u8, index: u64) -> Option<Self> {
        if prefix < self.prefix() || prefix > 32 {
            return None;
        }
        let step = 1u64 << (32 - u32::from(prefix));
        let address = self.nth(index.checked_mul(step)?)?;
        Some(Self::new(address, prefix))
    }
}

impl FromStr for Ipv4Net {
    type Err = NetError;

    fn from_str(text: &str) -> Result<Self, NetError> {
        let network: ipnet::Ipv4Net = text.parse().map_err(|_| NetError(text.to_owned()))?;
        Ok(Self(network.trunc()))
    }
}

impl fmt::Display for Ipv4Net {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::Ipv4Net;

    #[test]
    fn networks_overlap_when_one_holds_the_other() {
        let net = |text: &str| text.parse::<Ipv4Net>().unwrap();
        let (wide, narrow) = (net("10.144.0.0/16"), net("10.144.3.0/24"));
        assert!(wide.overlaps(&narrow) && narrow.overlaps(&wide));
        assert!(!narrow.overlaps(&net("10.144.4.0/24")));
        assert!(net("0.0.0.0/0").overlaps(&narrow));
    }
}
