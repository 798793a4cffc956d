//! Calls on API objects: reads, writes, apply, watches and discovery.

pub(crate) mod apply;
pub(crate) mod discovery;
pub(crate) mod list_watch;
pub(crate) mod object;
pub(crate) mod objects;
pub(crate) mod watch;
