//! Quorate's own kinds, in `quorate.dev/v1`. They can be stored from cluster version 4. A spec is a
//! user's input; only the masters can write a status.

mod define;

pub mod operation;

pub mod volume_backup;

use crate::kind::Kind;

/// Their API group.
pub const GROUP: &str = "quorate.dev";

/// All of them.
pub static ALL: &[&Kind] = &[
    // Sorted by name.
    &operation::KIND,
    &volume_backup::KIND,
];
