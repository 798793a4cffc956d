//! Automatic rollback of Deployments: the annotations and the condition that the controller shares
//! with its clients.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Set to `true` on a Deployment whose failed rollouts are to be rolled back.
pub const ANNOTATION: &str = "quorate.dev/rollback-on-failure";
/// Set by the controller: the ReplicaSet to return to.
pub const TARGET_ANNOTATION: &str = "quorate.dev/rollback-target";
/// Set by the controller, in the write that restores the template: a [`Record`] as JSON.
pub const RECORD_ANNOTATION: &str = "quorate.dev/rolled-back";

/// The Deployment condition. It is absent while there is nothing to roll back or to report.
pub const CONDITION: &str = "quorate.dev/RolledBack";
/// Its reason while true, and that of the Event.
pub const ROLLOUT_FAILED: &str = "RolloutFailed";
/// Its reason while a failure would be rolled back.
pub const WATCHING: &str = "Watching";
/// Its reason while the new pods fail, but an unavailable node may be the cause.
pub const POSTPONED: &str = "Postponed";
/// Its reason while admission refuses the previous template.
pub const REFUSED: &str = "Refused";

/// The latest rollback. It is kept until the template changes again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The Deployment's last generation with the failed template.
    pub generation: i64,
    /// The revisions, and the cause.
    pub message: String,
}

impl Record {
    /// Reads the value of [`RECORD_ANNOTATION`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }
}

/// The message of a rollback of `generation` or a later one.
#[must_use]
pub fn since(deployment: &Value, generation: i64) -> Option<String> {
    let metadata = &deployment["metadata"];
    let record = Record::parse(metadata["annotations"][RECORD_ANNOTATION].as_str()?)?;
    // A rollback raises the generation, so a later record came with a copy of another Deployment.
    let current = metadata["generation"].as_i64()?;
    (generation..current).contains(&record.generation).then_some(record.message)
}
