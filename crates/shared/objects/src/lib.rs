// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod cel;
pub mod count;
pub mod custom;
mod decode;
mod domain;
mod error;
pub mod jsonpath;
mod kind;
pub mod kinds;
pub mod last_applied;
pub mod manifest;
pub mod merge_keys;
mod selector;
pub mod semantic;
mod validation;
mod values;

pub use decode::{
    Defaulted, FieldValidation, decode, decode_complete, decode_reporting, decode_with,
};
pub use domain::{
    acme, affinity, api_address, bootstrap_token, ingress, job, load_balancer, node, pod, storage,
    withheld,
};
pub use domain::{
    compose, compose_probe, csi, image_name, pod_extensions, pushed_image, restart, rollback,
    volume_access,
};
pub use domain::{docker_snap, fault, own_keys, volume_backup, volume_identity, volume_protection};
pub use domain::{
    fencing, flow_control, network_policy, node_features, pod_data, pod_network, runtime_handler,
    service_account, signing_request,
};
pub use error::{Errors, FieldError, FieldErrorKind, Invalid};
pub use kind::{Column, Decoded, Kind, OnRestore, ScalePaths, Typed};
pub use kinds::{kinds, own};
pub use selector::{FieldSelector, Selector, SelectorError};
pub use validation::replicas::MAX_REPLICAS;
pub use validation::{fields, names, rbac, size};
pub use values::hash::fnv;
pub use values::{duration, net, quantity, schedule, time};

pub use k8s_openapi;

#[cfg(test)]
#[path = "kinds/kinds_test.rs"]
mod kinds_test;
#[cfg(test)]
mod workloads_test;
