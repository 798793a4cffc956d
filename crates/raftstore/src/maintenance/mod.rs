//! Background maintenance: history compaction and garbage collection, log purging, erasure, the
//! storage quota, and the check for a hung disk.

pub(crate) mod disk_stall;
mod erase;
pub(crate) mod idle_flush;
pub(crate) mod leader;
pub(crate) mod log_purge;
pub(crate) mod mvcc_gc;
pub(crate) mod quota;
