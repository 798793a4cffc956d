//! The portable part of the `quorate` program: the commands that need no Linux server, and the
//! startup of background processes. The client-only binary is this alone; the full binary adds to it.

pub mod client_only;
mod commands;
pub mod detached;
pub mod failover_proxy;
pub mod logging;
pub mod rlimit;
pub mod shutdown;

pub use commands::{Command, hooks};
