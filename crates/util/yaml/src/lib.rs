// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod encoding;
mod error;
mod events;
mod node;
mod read;
mod scalar;
mod write;

pub use encoding::decode;
pub use error::Error;
pub use node::{Entry, Node, Value};
pub use read::{documents, documents_within};
pub use scalar::Dialect;
pub use write::to_string;
