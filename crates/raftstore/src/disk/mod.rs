//! Data directory management: identity and lock files, permissions, RocksDB options and WAL repair.

pub(crate) mod checked_json;
pub(crate) mod files;
pub(crate) mod identity;
pub(crate) mod rocks;
pub(crate) mod torn_write;
