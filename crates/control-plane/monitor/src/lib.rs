// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod history;
pub mod ingress;
pub mod notify;
mod objects;
mod rounds;

pub use rounds::{ANSWER_TIMEOUT, Monitor, Report, Sources};
