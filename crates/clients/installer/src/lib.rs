// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

// Its `eprintln!` escapes control characters, and replaces that of `std`.
#[macro_use]
extern crate quorate_cli;

mod commands;
mod files;
mod local;
mod machine;
#[cfg(test)]
mod testing;

pub use commands::{CONTEXT_REFUSED, LocalCommand, MachineCommand, ManualCommand};
pub use local::process::find as find_process;
pub use machine::{FOUNDING_PERMIT, has_installed_master, is_installed};
