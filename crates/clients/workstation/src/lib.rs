// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

// Its `eprintln!` escapes control characters, and replaces that of `std`.
#[macro_use]
extern crate quorate_cli;

pub mod client_only;
mod commands;
pub mod detached;
pub mod failover_proxy;
pub mod help;
pub mod logging;
pub mod rlimit;
mod setup;
pub mod shutdown;

pub use commands::{Command, hooks};
