//! The runner of the end-to-end tests in `tests/`, which start real processes and use real Docker.

pub mod suite;
