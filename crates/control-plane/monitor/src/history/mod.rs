//! The replicated history of findings, elections and operations. It also records what each receiver
//! has been sent. All times are Unix seconds.

pub(crate) mod entry;
pub(crate) mod joins;
pub(crate) mod ledger;
pub(crate) mod outage;
pub(crate) mod storage;

pub use storage::read;
