//! Port range reservation, so that test clusters can run in parallel.

use std::fs::{File, OpenOptions};
use std::net::{Ipv4Addr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use nix::fcntl::{Flock, FlockArg};

use crate::net::listener::stop_listening;

/// First port base that is tried; below the range of ephemeral ports.
const FIRST_BASE: u16 = 21_000;
/// Distance of two bases: a cluster uses base for its API load balancer, base + 100 for its failover
/// proxy, base + 1… for clients and base + 101… for peers. The proxy for network faults uses
/// base + 51… and base + 151…
const STEP: u16 = 200;
/// With the proxy, a server is reached at its listening port plus this offset.
pub(crate) const PROXY_PORT_OFFSET: u16 = 50;
/// Number of bases that are tried.
const BASES: u16 = 40;

/// A port base that no other process of ours uses, for as long as this value lives.
#[derive(Debug)]
pub struct PortBase {
    base: u16,
    _lock: Flock<File>,
}

impl PortBase {
    /// Takes a free base for `masters` masters.
    pub fn reserve(masters: u16) -> Result<Self> {
        for base in (0..BASES).map(|n| FIRST_BASE + n * STEP) {
            let Some(lock) = lock(base)? else { continue };
            if ports(base, masters).all(|port| is_free((Ipv4Addr::LOCALHOST, port))) {
                return Ok(Self { base, _lock: lock });
            }
        }
        bail!("no free port range at or above {FIRST_BASE}; too many test clusters may be running")
    }

    /// The number for `quorate up --port-base`.
    #[must_use]
    pub fn number(&self) -> u16 {
        self.base
    }
}

/// Does somebody live who has reserved this base?
pub(crate) fn is_reserved(base: u16) -> Result<bool> {
    Ok(lock(base)?.is_none())
}

/// The lock of a base; `None` when somebody else holds it.
fn lock(base: u16) -> Result<Option<Flock<File>>> {
    let path = lock_dir()?.join(format!("{base}.lock"));
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .with_context(|| format!("failed to open {}", path.display()))?;
    Ok(Flock::lock(file, FlockArg::LockExclusiveNonblock).ok())
}

fn ports(base: u16, masters: u16) -> impl Iterator<Item = u16> {
    let each = move |n| [base + n, base + 50 + n, base + 100 + n, base + 150 + n];
    [base, base + 100].into_iter().chain((1..=masters).flat_map(each))
}

/// Does nobody listen there?
pub(crate) fn is_free(address: impl ToSocketAddrs) -> bool {
    TcpListener::bind(address).inspect(stop_listening).is_ok()
}

fn lock_dir() -> Result<PathBuf> {
    let dir = std::env::temp_dir().join(format!("quorate-ports-{}", nix::unistd::getuid()));
    std::fs::create_dir_all(&dir).with_context(|| format!("failed to create {}", dir.display()))?;
    Ok(dir)
}

#[cfg(test)]
#[path = "ports_test.rs"]
mod tests;
