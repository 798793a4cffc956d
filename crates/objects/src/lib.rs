// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod affinity;
pub mod bootstrap_token;
pub mod custom;
mod decode;
mod error;
mod hash;
pub mod job;
pub mod jsonpath;
mod kind;
pub mod kinds;
pub mod lists;
pub mod manifest;
mod meta;
pub mod names;
pub mod net;
pub mod node;
pub mod pod;
pub mod quantity;
pub mod rbac;
mod replicas;
pub mod schedule;
mod selector;
pub mod semantic;
pub mod storage;
mod template;
pub mod time;
mod yaml_scan;

pub use decode::{Defaulted, FieldValidation, decode, decode_complete, decode_with};
pub use error::{Errors, FieldError, FieldErrorKind, Invalid};
pub use hash::fnv;
pub use kind::{Column, Decoded, Kind, ScalePaths, Typed};
pub use kinds::kinds;
pub use replicas::MAX_REPLICAS;
pub use selector::{FieldSelector, Selector, SelectorError};

pub use k8s_openapi;

#[cfg(test)]
mod kinds_test;
#[cfg(test)]
mod workloads_test;
