// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod auth;
pub mod concurrency;
pub mod connections;
pub mod error;
#[cfg(any(test, feature = "testing"))]
pub mod faulty_store;
pub mod idempotency;
pub mod kubernetes_status;
pub mod limits;
pub mod messages;
pub mod response_body;
