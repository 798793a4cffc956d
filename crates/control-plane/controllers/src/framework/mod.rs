//! Controller framework: the `Controller` trait and its worker loop, the work queue, the client
//! through which controllers read and write, and the error types.

pub(crate) mod context;
pub(crate) mod controller;
pub(crate) mod error;
pub(crate) mod metrics;
pub(crate) mod queue;
