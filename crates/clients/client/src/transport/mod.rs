//! Connections to the masters, with retries and failover.

pub(crate) mod attempt;
pub(crate) mod call;
pub(crate) mod channel;
pub(crate) mod hints;
pub(crate) mod http;
pub(crate) mod pool;
pub(crate) mod probe;
