// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod delegate;
mod findings;
mod grpc;
mod hints;
mod ipv6;
mod middleware;
mod observer;
mod offload;
mod outbound;
mod prometheus;
pub mod protobuf;
mod rest;
mod restart;
mod served_kind;
mod server;
mod versions;
mod writes;

pub use delegate::{Delegate, Delegates};
pub use grpc::scheduler::{Explain, WhatIf};
pub use middleware::{AuditFileOptions, AuditLog};
pub use quorate_serve::auth::secret_token;
pub use quorate_serve::limits::MAX_REQUEST_BYTES;
pub use restart::Restarter;
pub use server::{ApiError, ApiOptions, Server};
