//! IPv6 relay for the Traefik addon, whose pods have only IPv4.
//!
//! The relay is a process of its own (`process`), so that visitors do not depend on the agent. The
//! agent (`supervisor`) writes its routes to a file. The relay names each visitor in a PROXY protocol
//! header, and connects from [`SOURCE`] inside the pod's network namespace. Traefik trusts only that
//! address, which no packet from outside the pod can have.

mod files;
mod process;
mod relay;
mod routes;
mod supervisor;

use std::net::Ipv4Addr;

pub use self::process::run_edge;
pub(crate) use self::supervisor::Supervisor;

/// Not 127.0.0.1, from which port-forward connects.
const SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);
