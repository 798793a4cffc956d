//! Volume backups: their destination, a PVC's policy and record, requests to the leader, and the
//! tasks that the leader gives to agents. See `docs/reference/volume-backups.md`.
//!
//! Whoever can edit a PVC can write its policy and requests. Nothing in them may therefore name
//! anything outside the PVC's namespace.

mod destination;
mod lineage;
mod policy;
mod problem;
mod record;
mod request;
pub mod task;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

pub use self::destination::{Destination, READ_ONLY, Repository, SECRET};
pub use self::lineage::{
    Known, LINEAGE, Lineage, NoDefault, REPLACED_BY, RESTORED_FROM, default_backup,
};
pub use self::policy::{KEEP, Keep, OFF, Policy, SCHEDULE, annotation_error, is_temporary};
pub use self::problem::{Problem, problem};
pub use self::record::{Backup, Job, Leftover, Record, Stage, VERIFY_FAILED};
pub use self::request::{
    BACKUP_REQUEST, BackupRequest, RESTORE, RESTORE_OPERATION, Restore, STATUS, UnreadableRecord,
    clear_restore, request_restore,
};
use super::annotation;

/// Environment variable of a container: the command to run in it before a backup.
pub const PRE_HOOK: &str = "QUORATE_BACKUP_PRE";
/// The same, for after the backup.
pub const POST_HOOK: &str = "QUORATE_BACKUP_POST";
/// Environment variable of a container: for how long a backup may pause its pod.
pub const PAUSE: &str = "QUORATE_BACKUP_PAUSE";
/// Environment variable of a container: the command to run before it first starts on a restored volume.
pub const RESTORE_HOOK: &str = "QUORATE_RESTORE";

fn annotate(meta: &mut ObjectMeta, name: &str, value: &impl serde::Serialize) {
    // These types have only string keys, so encoding cannot fail.
    let text = serde_json::to_string(value).unwrap_or_default();
    meta.annotations.get_or_insert_default().insert(name.to_owned(), text);
}

#[cfg(test)]
#[path = "volume_backup_test.rs"]
mod tests;
