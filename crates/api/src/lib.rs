// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod audit;
mod auth;
mod cluster;
mod connections;
mod convert;
mod error;
mod etcd;
mod gate;
mod join;
mod limits;
mod nodes;
mod objects;
mod objects_list;
mod offload;
mod plain;
mod prometheus;
mod prompt;
pub mod protobuf;
mod rest;
mod scheduler;
mod server;
mod streaming;
mod ui;

pub use auth::secret_token;
pub use error::{DOMAIN, internal, registry_status};
pub use gate::Metrics;
pub use join::Joining;
pub use limits::{MAX_REQUEST_BYTES, REQUEST_TIMEOUT};
pub use server::{ApiError, ApiOptions, Explain, Server};
