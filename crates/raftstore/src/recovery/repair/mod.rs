//! Detection and repair of damaged data. OVERVIEW.md describes the path that every sign of damage takes.

pub(crate) mod alarm;
pub(crate) mod compare;
pub(crate) mod doubt;
mod fetch;
pub(crate) mod inspect;
pub(crate) mod journal;
pub(crate) mod quarantine;
pub(crate) mod refill;
pub(crate) mod scrub;
pub(crate) mod survey;
pub(crate) mod vote_guard;
