//! Control-plane checkers: elections, fencing, process health, status reporting and convergence.

pub(super) mod convergence;
pub(super) mod health;
pub(super) mod one_cluster;
pub(super) mod operators;
pub(super) mod processes;
pub(super) mod raft;
pub(super) mod status;
