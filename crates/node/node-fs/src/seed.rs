//! Seeding: creates a file or a directory from a tar archive, completely or not at all.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Component, Path, PathBuf};

use nix::unistd::{geteuid, syncfs};
use quorate_objects::compose_probe::{MAX_SEED_ENTRIES, SEED_ROOT};
use tar::Archive;

use crate::{make_private, safe_path};

/// An archive that creates nothing outside its root, and no more than its own size.
pub struct Seed<'a> {
    archive: &'a [u8],
    /// The size of each entry.
    pub sizes: Vec<u64>,
}

impl<'a> Seed<'a> {
    /// # Errors
    /// Unless it is one tree of files, directories and symlinks, each after its directory.
    pub fn parse(archive: &'a [u8]) -> io::Result<Self> {
        let mut is_directory: BTreeMap<PathBuf, bool> = BTreeMap::new();
        let (mut reader, mut sizes) = (Archive::new(archive), Vec::new());
        for entry in reader.entries()? {
            let entry = entry?;
            let (path, kind) = (entry.path()?.into_owned(), entry.header().entry_type());
            let is_inside = path.components().all(|part| matches!(part, Component::Normal(_)))
                && path.parent().and_then(|parent| is_directory.get(parent)) == Some(&true);
            let is_allowed = if kind.is_file() || kind.is_dir() {
                is_inside || path == Path::new(SEED_ROOT)
            } else {
                is_inside && kind.is_symlink()
            };
            if !is_allowed || is_directory.insert(path, kind.is_dir()).is_some() {
                return Err(io::Error::other("the archive is not a plain tree of files"));
            }
            sizes.push(entry.size());
            if sizes.len() > MAX_SEED_ENTRIES {
                return Err(io::Error::other("the archive has too many entries"));
            }
        }
        Ok(Self { archive, sizes })
    }

    /// Durably creates `path`. Returns false if anything is there, even an empty directory, which
    /// may be the mount point of an absent disk.
    ///
    /// # Errors
    /// If the file system fails. `path` then is absent or complete.
    pub fn install(&self, path: &Path) -> io::Result<bool> {
        let Some(parent) = path.parent() else { return Ok(false) };
        let staging = staging(path);
        safe_path::remove(&staging)?;
        if path.is_symlink() || path.try_exists()? {
            return Ok(false);
        }
        fs::create_dir_all(parent)?;
        make_private(&staging)?;
        self.publish(&staging, path).and(safe_path::remove(&staging))?;
        File::open(parent)?.sync_all()?;
        Ok(true)
    }

    fn publish(&self, staging: &Path, path: &Path) -> io::Result<()> {
        let mut archive = Archive::new(self.archive);
        archive.set_preserve_ownerships(geteuid().is_root());
        archive.unpack(staging)?;
        syncfs(File::open(staging)?)?;
        let root = staging.join(SEED_ROOT);
        // Neither replaces data that has appeared meanwhile.
        if root.is_dir() { fs::rename(root, path) } else { fs::hard_link(root, path) }
    }
}

/// On the same file system, and the same for each attempt, which so removes what a crash has left.
fn staging(path: &Path) -> PathBuf {
    let hash = quorate_objects::fnv(path.as_os_str().as_encoded_bytes());
    path.with_file_name(format!(".quorate-seed-{hash:016x}"))
}

#[cfg(test)]
#[path = "seed_test.rs"]
mod tests;
