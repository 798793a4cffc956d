//! Validation and defaulting rules that several kinds share.

pub(crate) mod meta;
pub mod names;
pub(crate) mod pod_spec;
pub mod rbac;
pub(crate) mod replicas;
