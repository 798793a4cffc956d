//! Test doubles shared by the unit tests of this crate.

pub(crate) mod faulty_store;
