//! Files through which the agent and the relay communicate, in `edge/` of the agent's data directory.
//! None is synced to disk: the agent rewrites the routes before it starts a relay.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddrV4};
use std::path::Path;
use std::{fs, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Name of the directory. `quorate purge` uses it to find the relay.
pub const DIR: &str = "edge";
/// The [`Routes`]. Without this file, the relay closes its ports.
pub const ROUTES: &str = "routes.json";
/// The newest relay's [`Status`].
pub const STATUS: &str = "status.json";
/// Process ID of the newest relay. All others close their ports.
pub const PID: &str = "pid";
/// Standard error of the relays.
pub const LOG: &str = "log";

/// The pods behind each port that is to be open.
pub type Routes = BTreeMap<u16, Vec<Backend>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// A process in the pod's network namespace.
    pub pid: u32,
    pub address: SocketAddrV4,
    /// A visitor must be in a block of each list.
    pub filters: Vec<Vec<Block>>,
}

impl Backend {
    pub fn admits(&self, visitor: Ipv6Addr) -> bool {
        let has = |block: &Block| {
            block.cidr.contains(visitor) && !block.except.iter().any(|it| it.contains(visitor))
        };
        self.filters.iter().all(|blocks| blocks.iter().any(has))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    pub cidr: Cidr,
    pub except: Vec<Cidr>,
}

/// An address and a prefix length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cidr(Ipv6Addr, u32);

impl Cidr {
    /// `None` also for an IPv4 CIDR.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        Some(Self(address.parse().ok()?, prefix.parse().ok()?))
    }

    fn contains(self, ip: Ipv6Addr) -> bool {
        (self.0.to_bits() ^ ip.to_bits()).leading_zeros() >= self.1
    }
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub open: BTreeSet<u16>,
    pub problems: Vec<String>,
}

pub fn read<T: DeserializeOwned>(dir: &Path, name: &str) -> io::Result<T> {
    Ok(serde_json::from_slice(&fs::read(dir.join(name))?)?)
}

/// Replaces the file atomically, unless it has this content.
pub fn write(dir: &Path, name: &str, value: &impl Serialize) -> io::Result<()> {
    let (path, content) = (dir.join(name), serde_json::to_vec(value)?);
    if fs::read(&path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    crate::dns::replace(&path, &content)
}
