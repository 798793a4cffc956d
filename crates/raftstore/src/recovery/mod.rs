//! Disaster recovery on a stopped master: restore from a snapshot file, and
//! recovery from quorum loss. Also the trial restore that verifies backups, and automatic repair.

pub(crate) mod quorum_loss;
pub(crate) mod repair;
pub(crate) mod restore;
pub(crate) mod trial;
