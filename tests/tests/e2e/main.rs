//! End-to-end tests: real processes and real Docker. `make e2e` runs them with cargo-nextest, each in a
//! process of its own.
//!
//! A test in a folder's `mod.rs` starts one cluster, and runs the cases of one or more files on it.

mod api;
mod apps;
mod chaos;
mod cli;
mod install;
mod masters;
mod network;
mod nodes;
mod suite;
mod support;
