//! The local backup directory: listing, scratch space, free space and publishing a verified file.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use super::name::{BackupName, Stored};

/// Backups leave this multiple of the master's disk reserve free.
const RESERVE_FACTOR: u64 = 4;
/// They also leave a tenth of the disk, up to this much: below that, a node on the same disk
/// evicts pods by default.
const MAX_NODE_RESERVE_BYTES: u64 = 2 << 30;

#[derive(Clone, Debug)]
pub(super) struct Directory {
    path: PathBuf,
    /// Named after the master, because several may share a directory on a network file system.
    scratch: PathBuf,
    disk_reserve: u64,
}

impl Directory {
    pub fn new(path: PathBuf, master: &str, disk_reserve: u64) -> Self {
        Self { scratch: path.join(format!(".scratch-{master}")), path, disk_reserve }
    }

    pub fn path_of(&self, name: &BackupName) -> PathBuf {
        self.path.join(name.to_string())
    }

    /// The backups of all masters and clusters, the oldest first.
    pub fn list(&self) -> Result<Vec<Stored>, String> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| self.unusable(&error))?,
        };
        let mut all = Vec::new();
        for entry in entries {
            let entry = entry.map_err(|error| self.unusable(&error))?;
            if let Some(name) = entry.file_name().to_str().and_then(BackupName::parse)
                && let Ok(metadata) = entry.metadata()
                && metadata.is_file()
            {
                all.push(Stored { name, bytes: metadata.len() });
            }
        }
        all.sort();
        Ok(all)
    }

    /// An empty directory for one backup, inside the scratch directory.
    pub fn workspace(&self) -> Result<PathBuf, String> {
        let path = self.scratch.join("backup");
        remove_tree(&path);
        self.create(&path)?;
        Ok(path)
    }

    pub fn clear_scratch(&self) {
        remove_tree(&self.scratch);
    }

    /// Fails unless `bytes` more can be written without endangering the master or its node.
    pub fn check_space(&self, bytes: u64) -> Result<(), String> {
        let stat = nix::sys::statvfs::statvfs(self.path.as_path())
            .map_err(|errno| self.unusable(&io::Error::from(errno)))?;
        let free = stat.blocks_available().saturating_mul(stat.fragment_size());
        let total = stat.blocks().saturating_mul(stat.fragment_size());
        let reserve = self.disk_reserve.saturating_mul(RESERVE_FACTOR);
        let reserve = reserve.saturating_add((total / 10).min(MAX_NODE_RESERVE_BYTES));
        if free >= reserve.saturating_add(bytes) {
            return Ok(());
        }
        Err(format!(
            "not enough disk space in {}: {} MiB are free, the backup needs at least {} MiB more, \
             and {} MiB must stay free; free some space, lower --backup-keep, or set --backup-dir \
             to another disk",
            self.path.display(),
            free >> 20,
            bytes.div_ceil(1 << 20),
            reserve >> 20,
        ))
    }

    /// Gives a verified, synced file its final name.
    pub fn publish(&self, file: &Path, name: &BackupName) -> Result<(), String> {
        fs::rename(file, self.path_of(name))
            .and_then(|()| File::open(&self.path)?.sync_all())
            .map_err(|error| self.unusable(&error))
    }

    /// A failure is only logged: the next backup tries again.
    pub fn remove(&self, name: &BackupName) {
        let path = self.path_of(name);
        if let Err(error) = fs::remove_file(&path) {
            tracing::warn!(path = %path.display(), %error, "failed to delete an expired backup");
        }
    }

    pub fn unusable(&self, error: &io::Error) -> String {
        format!(
            "cannot use the backup directory {}: {error}; make it writable for the master (under \
             systemd, list it in the unit's StateDirectory or ReadWritePaths), or set --backup-dir",
            self.path.display()
        )
    }

    fn create(&self, path: &Path) -> Result<(), String> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| self.unusable(&error))
    }
}

pub(super) fn remove_tree(path: &Path) {
    if let Err(error) = fs::remove_dir_all(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "failed to remove backup scratch files");
    }
}
