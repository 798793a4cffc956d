//! Response encoding: objects, tables, lists and retry hints.

pub(super) mod list;
pub(super) mod outage;
pub(super) mod render;
