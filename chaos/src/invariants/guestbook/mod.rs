//! Application checkers: the guestbook's data and containers survive faults of whole machines.

pub(super) mod database;
pub(super) mod outages;
