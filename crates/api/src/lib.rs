// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod auth;
mod concurrency;
mod connections;
mod error;
mod etcd;
mod grpc;
mod idempotency;
mod limits;
mod middleware;
mod nodes;
mod offload;
mod outbound;
mod prometheus;
pub mod protobuf;
mod response_body;
mod rest;
mod served_kind;
mod server;
#[cfg(test)]
mod testing;
mod ui;
mod writes;

pub use auth::secret_token;
pub use concurrency::Metrics;
pub use error::{ApiError, DOMAIN, internal, registry_status};
pub use grpc::scheduler::Explain;
pub use limits::{MAX_REQUEST_BYTES, REQUEST_TIMEOUT};
pub use middleware::{AuditFileOptions, AuditLog};
pub use server::{ApiOptions, Server};
