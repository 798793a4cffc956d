//! Quorate's own kinds, in `quorate.dev/v1`. A spec is a user's input;
//! only the masters can write a status.

mod define;
mod operation_spec;

pub mod certificate;
pub mod cluster_config;
pub mod fault;
pub mod image;
pub mod operation;
pub mod release;
pub mod volume_backup;

use crate::kind::Kind;

/// Their API group.
pub const GROUP: &str = "quorate.dev";

/// All of them.
pub static ALL: &[&Kind] = &[
    // Sorted by name.
    &certificate::KIND,
    &cluster_config::KIND,
    &fault::KIND,
    &image::KIND,
    &operation::KIND,
    &release::KIND,
    &volume_backup::KIND,
];
