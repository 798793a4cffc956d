//! Storage checkers: linearizability, durability, MVCC history, locks and replica consistency.

pub(super) mod linearizable;
pub(super) mod locks;
pub(super) mod mvcc;
pub(super) mod replicas;
pub(super) mod writes;
