//! The types with which a store reports its metrics, and the names that all stores share.

pub use quorate_metrics::{Counter, Histogram, Scrape};

/// The number of watchers, under etcd's name.
pub const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";
