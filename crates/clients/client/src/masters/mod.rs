//! Finding the masters, and following their membership and health.

pub(crate) mod cluster_file;
pub(crate) mod cluster_refresh;
pub(crate) mod contexts;
pub(crate) mod join_token;
mod losses;
pub(crate) mod membership;
pub(crate) mod monitor;
