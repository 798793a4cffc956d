//! Background maintenance: history compaction and garbage collection, log purging, erasure, the
//! storage quota, and corruption checks.

pub(crate) mod corruption;
mod erase;
pub(crate) mod leader;
pub(crate) mod log_purge;
pub(crate) mod mvcc_gc;
pub(crate) mod quota;
