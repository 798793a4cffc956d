//! Validation and defaulting rules that several kinds share.

pub mod fields;
pub(crate) mod meta;
pub mod names;
pub(crate) mod pod_fields;
pub(crate) mod pod_spec;
pub(crate) mod ratchet;
pub mod rbac;
pub(crate) mod replicas;
pub(crate) mod resource_names;
pub mod size;
pub(crate) mod webhook;
