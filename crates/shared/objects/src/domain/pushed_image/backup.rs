//! The task, in JSON, by which the leader has an agent work on a namespace's image backups.

use serde::{Deserialize, Serialize};

use super::Digest;
use crate::volume_backup::Repository;

/// Each check reads one of this many parts of the data: one for each hour of a week.
pub const CHECK_PARTS: u8 = 168;
/// The ConfigMap that records a namespace's image backups is named this and the namespace.
pub const RECORD_PREFIX: &str = "quorate-image-backups.";

/// Does not implement `Debug`, because it holds credentials.
#[derive(Serialize, Deserialize)]
pub struct Task {
    pub repository: Repository,
    /// The cluster's ID, which marks the backups that it may remove.
    pub cluster: String,
    pub action: Action,
}

#[derive(Serialize, Deserialize)]
pub enum Action {
    /// Lists the images, and verifies the repository's structure and one part of its data.
    Check { part: u8 },
    /// Confirms that the image has a complete backup, or makes one unless `read_only`.
    Save { scope: String, image: Digest, read_only: bool },
    /// Completes the image in the node's blob store.
    Restore { scope: String, image: Digest },
    /// Removes this cluster's backups of the images.
    Forget { images: Vec<Digest> },
}
