//! Lineage: which volume's data a volume or a backup descends from. A move passes it on, a restore
//! branches off from a backup, and a volume that starts empty begins an unrelated line.

use k8s_openapi::api::core::v1::PersistentVolume;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Backup, annotate, annotation};
use crate::{fnv, time};

/// Annotation of a PV: its [`Lineage`], unless that is its own.
pub const LINEAGE: &str = "backup.quorate.dev/lineage";
/// Annotation of a PV: the ID of the backup from which it was filled.
pub const RESTORED_FROM: &str = "backup.quorate.dev/restored-from";
/// Annotation of a PV: the one that a restore, or its undo, has put in its place.
pub const REPLACED_BY: &str = "backup.quorate.dev/replaced-by";

/// A line of volumes that had the same data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Lineage {
    /// Hexadecimal. After a restore, it begins with the ID of that backup.
    pub id: String,
    /// A restore has chosen it over the others that its repository had.
    #[serde(default)]
    pub chosen: bool,
}

impl Lineage {
    /// The PV's lineage. An annotation that cannot be read is a break in the line.
    #[must_use]
    pub fn of(volume: &PersistentVolume) -> Self {
        let stored = annotation(&volume.metadata, LINEAGE).map(serde_json::from_str::<Self>);
        let uid = volume.metadata.uid.as_deref().unwrap_or_default();
        stored.and_then(Result::ok).unwrap_or_else(|| Self::starting_at(uid))
    }

    /// A new line. `event` is unique to what began it.
    #[must_use]
    pub fn starting_at(event: &str) -> Self {
        Self { id: format!("{:016x}", fnv(event.as_bytes())), chosen: false }
    }

    /// The line that the restore with the ID `job` begins.
    #[must_use]
    pub fn restored(backup: &str, job: u32) -> Self {
        Self { id: format!("{backup}{job:08x}"), chosen: true }
    }

    /// The IDs of this line and of those from which restores lead to it, as far as `all` shows.
    #[must_use]
    pub fn ancestry<'a>(&'a self, all: &'a [Backup]) -> Vec<&'a str> {
        let (mut lines, mut current) = (vec![self.id.as_str()], Some(self));
        while let Some(base) =
            current.and_then(|line| line.base(all)).filter(|base| !lines.contains(&base.line()))
        {
            lines.push(base.line());
            current = base.lineage.as_ref();
        }
        lines
    }

    /// The backup from which it was restored.
    pub(super) fn base<'a>(&self, all: &'a [Backup]) -> Option<&'a Backup> {
        all.iter().find(|one| self.chosen && self.id.starts_with(&one.id))
    }

    pub fn store(&self, volume: &mut PersistentVolume) {
        annotate(&mut volume.metadata, LINEAGE, self);
    }
}

/// What the cluster knows of a repository. A rebuilt cluster may not know its latest backups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Known {
    pub newest: Backup,
    /// The newest that has the data of the PVC's present volume.
    pub own: Option<Backup>,
}

/// Why a restore must name its backup.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoDefault {
    #[error("has no backups")]
    Empty,
    #[error(
        "has backups of unrelated volumes, and the newer may lack the data; choose {earlier} \
         of the earlier volume, or {newest} of the newer"
    )]
    Break { earlier: String, newest: String },
    #[error("no longer has its newest backup, {missing}; to restore an older one, choose {newest}")]
    Missing { missing: String, newest: String },
}

/// The backup to restore when none is named. `all` is sorted newest first.
///
/// # Errors
/// If the newest backup may not have the latest data. The text follows the repository's name.
pub fn default_backup<'a>(
    all: &'a [Backup],
    known: Option<&Known>,
) -> Result<&'a Backup, NoDefault> {
    let offer = |one: &Backup| format!("--backup {} ({})", one.id, time::format(one.time.0));
    let newest = all.first().ok_or(NoDefault::Empty)?;
    if let Some(Known { newest: last, own }) = known {
        if last.has_vanished_from(all) {
            return Err(NoDefault::Missing { missing: last.id.clone(), newest: offer(newest) });
        }
        // The PVC has left the newest line, by a restore or its undo.
        if let Some(own) = own.as_ref().filter(|own| own.line() != last.line())
            && newest.line() == last.line()
        {
            return Err(NoDefault::Break { earlier: offer(own), newest: offer(newest) });
        }
    }
    // Backups of release 0.3 have only a series, which later backups of the same volume share.
    let head = all
        .iter()
        .find(|one| one.series == newest.series && one.lineage.is_some())
        .unwrap_or(newest);
    let line: Vec<&Backup> = all.iter().filter(|one| one.line() == head.line()).collect();
    let is_related = |one: &&Backup| match &one.lineage {
        Some(lineage) => lineage.ancestry(all).contains(&head.line()),
        None => line.iter().any(|known| known.series == one.series),
    };
    let is_chosen = head.lineage.as_ref().is_some_and(|lineage| lineage.chosen);
    match all.iter().find(|one| !is_chosen && !is_related(one)) {
        Some(other) => Err(NoDefault::Break { earlier: offer(other), newest: offer(newest) }),
        None => Ok(newest),
    }
}
