//! The hash of the files that a build reads from a context.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use super::pattern::{Ignore, Pattern};
use crate::error::SourceError;

const MAX_ENTRIES: u64 = 1_000_000;
const MAX_BYTES: u64 = 32 << 30;
const MAX_TEXT_BYTES: u64 = 1 << 20;

/// Hashes only what a Git checkout reproduces: paths, contents, links and the executable bit.
#[derive(Default)]
pub struct Hasher {
    hash: Sha256,
    /// When the last of the files and directories changed on this machine.
    pub changed: Timestamp,
    entries: u64,
    bytes: u64,
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> SourceError {
    move |source| SourceError::Read { path: path.to_owned(), source }
}

impl Hasher {
    pub fn add(&mut self, text: &str) {
        self.hash.update(format!("{}:{text}", text.len()));
    }

    pub fn finish(self) -> String {
        hex::encode(self.hash.finalize())
    }

    /// The ctime, because `tar` and `rsync` give a new file an old mtime.
    fn note_change(&mut self, metadata: &Metadata) {
        let nanoseconds = i32::try_from(metadata.ctime_nsec()).unwrap_or_default();
        let time = Timestamp::new(metadata.ctime(), nanoseconds).unwrap_or(Timestamp::MAX);
        self.changed = self.changed.max(time);
    }

    /// Reads a Dockerfile or an ignore file, if it exists.
    pub fn read_text(&mut self, path: &Path) -> Result<Option<String>, SourceError> {
        let metadata = match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(unreadable(path))?,
        };
        if !metadata.is_file() || metadata.len() > MAX_TEXT_BYTES {
            return Err(SourceError::NotText(path.to_owned()));
        }
        self.note_change(&metadata);
        Ok(Some(String::from_utf8_lossy(&fs::read(path).map_err(unreadable(path))?).into_owned()))
    }

    /// Adds the files below `root` that are wanted and not ignored.
    pub fn add_tree(
        &mut self,
        root: &Path,
        wanted: &[Pattern],
        ignore: &Ignore,
    ) -> Result<(), SourceError> {
        let is_read = |name: &str| wanted.iter().any(|one| one.covers(name));
        let mut pending = vec![(root.to_owned(), String::new())];
        while let Some((directory, parent)) = pending.pop() {
            if is_read(&parent) {
                // Only this shows that a file was deleted.
                self.note_change(&fs::metadata(&directory).map_err(unreadable(&directory))?);
            }
            for entry in self.list(&directory)? {
                let path = entry.path();
                let name = path.strip_prefix(root).unwrap_or(&path).to_string_lossy().into_owned();
                if !is_read(&name) && !wanted.iter().any(|one| one.leads_into(&name)) {
                    continue;
                }
                let is_ignored = ignore.excludes(&name);
                if is_ignored && !ignore.has_exception_in(&name) {
                    continue;
                }
                let metadata = entry.metadata().map_err(unreadable(&path))?;
                let follows = |one: &Pattern| {
                    one.leads_into(&name) || one.covers(&name) && !one.covers(&parent)
                };
                if metadata.is_dir() {
                    pending.push((path, name));
                } else if metadata.is_symlink() && wanted.iter().any(follows) {
                    // Docker follows a link that an instruction names, to anywhere in the context.
                    return self.add_tree(root, &[Pattern::new("")?], ignore);
                } else if is_read(&name) && !is_ignored {
                    self.bytes = self.bytes.saturating_add(metadata.len());
                    self.check_size(root)?;
                    self.add_file(&name, &path, &metadata).map_err(unreadable(&path))?;
                }
            }
        }
        Ok(())
    }

    /// Sorted, and without `.git`, which differs between two clones of one commit.
    fn list(&mut self, directory: &Path) -> Result<Vec<fs::DirEntry>, SourceError> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(directory).map_err(unreadable(directory))? {
            self.entries += 1;
            self.check_size(directory)?;
            entries.push(entry.map_err(unreadable(directory))?);
        }
        entries.retain(|entry| entry.file_name() != ".git");
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        Ok(entries)
    }

    fn check_size(&self, path: &Path) -> Result<(), SourceError> {
        if self.entries > MAX_ENTRIES || self.bytes > MAX_BYTES {
            return Err(SourceError::TooLarge(path.to_owned()));
        }
        Ok(())
    }

    fn add_file(&mut self, name: &str, path: &Path, metadata: &Metadata) -> io::Result<()> {
        if metadata.is_symlink() {
            self.add(&format!("link {}", fs::read_link(path)?.display()));
        } else if metadata.is_file() {
            self.add(&format!("file {} {}", metadata.mode() & 0o100, metadata.len()));
            let (mut file, mut buffer) = (File::open(path)?.take(metadata.len()), [0_u8; 16_384]);
            while let length @ 1.. = file.read(&mut buffer)? {
                self.hash.update(&buffer[..length]);
            }
        } else {
            return Ok(());
        }
        self.add(name);
        self.note_change(metadata);
        Ok(())
    }
}
