//! Calls that administer the cluster.

pub(crate) mod backups;
pub(crate) mod ca_progress;
pub(crate) mod cluster;
pub(crate) mod credentials;
pub(crate) mod encryption;
pub(crate) mod findings;
pub(crate) mod notifications;
pub(crate) mod restore;
pub(crate) mod scheduler;
