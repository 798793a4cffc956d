//! Pod spec defaulting and validation, shared by Pods and all kinds with a pod template.
//!
//! The rules in `structure` and `template` hold for every stored object. All others are ratcheted,
//! and `rules` is their entry point.

mod annotations;
mod containers;
mod defaults;
mod env;
mod ephemeral;
mod network;
mod os;
mod path;
mod probes;
mod resources;
mod rules;
mod scheduling;
mod security;
mod storage;
mod structure;
mod template;
mod volumes;

pub(crate) use defaults::{default_pod, default_spec, default_template, default_text};
pub(crate) use rules::{Owner, validate_pod_rules};
pub(crate) use structure::{label_name, validate_port, validate_spec};
pub(crate) use template::{
    validate_amount, validate_percent, validate_pod_template, validate_selector, validate_template,
    validate_template_with,
};
pub(crate) use volumes::{HOST_PATH_TYPES, no_backsteps};

#[cfg(test)]
mod rules_test;
