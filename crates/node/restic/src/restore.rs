//! The steps of a restore. It only ever writes to an empty volume.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use quorate_objects::volume_backup::{Known, default_backup};

use crate::{LONG, Listing, Restic, ResticError, Root, Snapshot, blocking};

const SYNC_TIMEOUT: Duration = Duration::from_secs(1800);
/// What a file or directory may take beyond its size.
const BLOCK_BYTES: u64 = 4096;

impl Restic<'_> {
    /// The backup whose ID begins with `wanted`, or else the default one.
    pub fn choose<'l>(
        &self,
        all: &'l Listing,
        wanted: Option<&str>,
        known: Option<&Known>,
    ) -> Result<&'l Snapshot, ResticError> {
        let (location, backups) = (self.repository.location(), all.backups());
        let id = if let Some(id) = wanted {
            id
        } else {
            all.require_intact()?;
            match default_backup(&backups, known) {
                Ok(backup) => backup.id.as_str(),
                Err(source) => return Err(ResticError::NoDefault { location, source }),
            }
        };
        let mut matching = all.snapshots.iter().filter(|one| one.id.starts_with(id));
        let damaged = all.unreadable.iter().find(|it| it.starts_with(id) || id.starts_with(*it));
        match (matching.next(), matching.next(), damaged) {
            (_, _, Some(id)) => Err(ResticError::Unreadable(id.clone())),
            (Some(snapshot), None, None) => Ok(snapshot),
            (Some(_), Some(_), None) => Err(ResticError::Ambiguous { location, id: id.to_owned() }),
            (None, _, None) => Err(ResticError::NotFound { location, id: id.to_owned() }),
        }
    }

    /// The disk space that a restore of the snapshot needs.
    pub async fn space_for(&self, snapshot: &Snapshot) -> Result<u64, ResticError> {
        let bytes = match snapshot.value::<u64>("bytes") {
            Some(bytes) => bytes,
            None => self.size("restore-size", &[snapshot.id.as_str()]).await?,
        };
        Ok(bytes.saturating_add(snapshot.inodes().saturating_mul(BLOCK_BYTES)))
    }

    /// Restores and verifies a snapshot, and makes it durable.
    pub async fn restore(&self, snapshot: &Snapshot, root: &Root) -> Result<(), ResticError> {
        if !root.is_empty().await? {
            return Err(ResticError::NotEmpty);
        }
        if snapshot.tag("links") == Some("raw") {
            self.require_raw_links().await?;
        }
        // The root's only path is a symlink in /proc, which restic 0.17 and later would try to
        // replace. A snapshot cannot contain its own ID.
        let target = format!(".quorate-restore-{}", snapshot.id);
        // Without a lock, so that neither a read-only key nor the lock of a lost node is in the way.
        let arguments = ["--no-lock", "--verify", "--target", &target, &snapshot.id];
        self.run("restore", &arguments, Some(&*root.writable), LONG).await?;
        let [owner, xattrs] =
            ["root", "xattrs"].map(|name| snapshot.tag(name).unwrap_or_default().to_owned());
        let (root, changed) = (root.clone(), snapshot.summary().changed != Some(false));
        let complete = move || {
            move_up(&root.path(), &target)?;
            quorate_node_fs::restore_marker::write(&root.writable, changed)?;
            root.apply(&owner, &xattrs)?;
            nix::unistd::syncfs(&*root.writable).map_err(io::Error::from)
        };
        blocking("move the restored files into place", SYNC_TIMEOUT, complete).await
    }
}

fn move_up(root: &Path, subdirectory: &str) -> io::Result<()> {
    let from = root.join(subdirectory);
    let names = fs::read_dir(&from)?.map(|entry| entry.map(|entry| entry.file_name()));
    for name in names.collect::<io::Result<Vec<_>>>()? {
        fs::rename(from.join(&name), root.join(&name))?;
    }
    fs::remove_dir(from)
}
