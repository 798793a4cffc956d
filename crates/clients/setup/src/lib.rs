// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

// Its `eprintln!` escapes control characters, and replaces that of `std`.
#[macro_use]
extern crate quorate_cli;

mod apply;
mod command;
mod credentials;
mod machine;
mod plan;
mod ports;
mod release;
mod ssh;
mod status;

pub use command::Setup;
