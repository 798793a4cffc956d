//! Background maintenance: history compaction and garbage collection, log purging, the storage
//! quota, and corruption checks.

pub(crate) mod corruption;
pub(crate) mod leader;
pub(crate) mod log_purge;
pub(crate) mod mvcc_gc;
pub(crate) mod quota;
