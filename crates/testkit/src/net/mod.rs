//! Network utilities: the fault-injection proxy, port reservation and a minimal HTTP client.

#[cfg(test)]
pub(crate) mod closed;
pub mod http;
pub mod links;
pub mod ports;
mod sockets;
