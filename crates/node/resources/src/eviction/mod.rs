//! Eviction rules: thresholds, node pressure, the order of victims, and storage limits. No I/O.

pub mod limits;
pub mod pressure;
pub mod ranking;
pub mod thresholds;
