//! Commands that need no cluster.

mod logging;
mod reference;
