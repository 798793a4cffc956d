//! Disaster recovery on a stopped master: restore from a snapshot file, and
//! recovery from quorum loss. Also the trial restore that verifies backups.

pub(crate) mod quorum_loss;
pub(crate) mod restore;
pub(crate) mod trial;
