//! Application checkers: the guestbook's data and containers survive faults of whole machines.

pub(super) mod directories;
pub(super) mod outages;
pub(super) mod rows;
