//! Value types of object fields: quantities, timestamps, CIDRs, cron schedules and a stable hash.

pub(crate) mod hash;
pub mod net;
pub mod quantity;
pub mod schedule;
pub mod time;
