//! Handlers of the standard verbs, for all kinds.

pub(super) mod conversion;
pub(super) mod delete;
mod field_validation;
pub(super) mod read;
pub(super) mod watch;
pub(super) mod write;
