//! Value types of object fields: quantities, timestamps, durations, CIDRs, cron schedules and a stable hash.

pub mod duration;
pub(crate) mod hash;
pub mod net;
pub mod quantity;
pub mod schedule;
pub mod time;
