//! The crate's view of the file system.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// Read access to files. Paths are absolute, and symbolic links are followed.
pub trait Files {
    /// The contents of a file.
    ///
    /// # Errors
    /// [`io::ErrorKind::FileTooLarge`] if it has more than `limit` bytes; no more than `limit + 1`
    /// are read to find that out.
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>>;

    /// What is at a path.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if nothing is.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;

    /// The full paths of a directory's entries, in any order.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>>;
}

/// The type of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    File,
    Directory,
    /// A socket, pipe or device.
    Other,
}

/// What [`Files::metadata`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub kind: FileKind,
    /// The size of a file in bytes.
    pub len: u64,
    /// The permission bits, as in `0o644`.
    pub mode: u32,
}

/// Files held in memory, for tests. Directories are implied by the files in them.
#[derive(Clone, Debug, Default)]
pub struct MemoryFiles(BTreeMap<PathBuf, (Vec<u8>, u32)>);

impl MemoryFiles {
    /// Adds a file with mode 0644.
    pub fn with(self, path: impl Into<PathBuf>, contents: impl Into<Vec<u8>>) -> Self {
        self.with_mode(path, contents, 0o644)
    }

    pub fn with_mode(
        mut self,
        path: impl Into<PathBuf>,
        contents: impl Into<Vec<u8>>,
        mode: u32,
    ) -> Self {
        self.0.insert(path.into(), (contents.into(), mode));
        self
    }
}

impl Files for MemoryFiles {
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        match self.0.get(path) {
            Some((bytes, _)) if bytes.len() as u64 > limit => {
                Err(io::ErrorKind::FileTooLarge.into())
            }
            Some((bytes, _)) => Ok(bytes.clone()),
            None => self.metadata(path).and(Err(io::ErrorKind::IsADirectory.into())),
        }
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        match self.0.get(path) {
            Some((bytes, mode)) => {
                Ok(Metadata { kind: FileKind::File, len: bytes.len() as u64, mode: *mode })
            }
            None => self.read_dir(path).and(Ok(Metadata {
                kind: FileKind::Directory,
                len: 0,
                mode: 0o755,
            })),
        }
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let below = self.0.keys().filter_map(|file| file.strip_prefix(path).ok()?.iter().next());
        let entries: BTreeSet<_> = below.map(|name| path.join(name)).collect();
        if entries.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(entries.into_iter().collect())
    }
}
