//! Decoding of Kubernetes' protobuf encoding, which kubectl and Helm use for request bodies.
//!
//! A body is the four bytes `k8s\0`, then a `runtime.Unknown` with apiVersion, kind and the
//! object's message. [`decode`] converts it to the equivalent JSON. Responses are always JSON, which
//! every client accepts. `proto/kubernetes/*.proto` hold the field numbers.

pub(crate) mod count;
mod decode;
mod schema;
mod wire;

pub use decode::{DecodeError, MEDIA_TYPE, decode};

#[cfg(test)]
#[path = "decode_test.rs"]
mod tests;
