//! Network utilities: the fault-injection proxy, port reservation, a minimal HTTP client and
//! sockets in other network namespaces.

#[cfg(test)]
pub(crate) mod closed;
pub mod http;
pub mod links;
mod listener;
mod namespace;
pub mod ports;
mod sockets;

pub use namespace::in_namespace;
pub(crate) use namespace::in_namespace_at;
