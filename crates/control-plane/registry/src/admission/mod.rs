//! Admission control. A request passes these steps in order:
//!
//! 1. defaults, then the built-in mutations (`builtin.rs`, `token_volume.rs`, `runtime_class.rs`);
//! 2. mutating webhooks, and step 1 again if they changed the object;
//! 3. the kind's validation, LimitRanges and the RBAC escalation check;
//! 4. Pod Security, validating policies and validating webhooks;
//! 5. ResourceQuotas (`quota.rs`), the only step that runs under a lock.
//!
//! `chain.rs` selects and calls the plugins; the write path interleaves them with the other steps.

pub(crate) mod builtin;
pub(crate) mod chain;
pub(crate) mod external_ips;
pub(crate) mod hosts;
pub(crate) mod locks;
pub(crate) mod matching;
mod network;
mod no_effect;
pub(crate) mod node_features;
pub(crate) mod pod_security;
pub(crate) mod policy;
pub mod quota;
pub(crate) mod request;
pub(crate) mod runtime_class;
pub(crate) mod token_volume;
mod versioned;
mod volumes;
pub(crate) mod webhook;

pub use builtin::DEFAULT_SERVICE_ACCOUNT;
pub use request::{AdmissionRequest, Operation};

#[cfg(test)]
#[path = "admission_test.rs"]
mod tests;
