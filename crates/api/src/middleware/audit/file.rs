//! Audit log file, rotated by size to `PATH.1`, `PATH.2` and so on, newest first.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::time::Duration;

use quorate_objects::time;

/// Location and retention of the audit log.
#[derive(Clone, Debug)]
pub struct AuditFileOptions {
    /// The current file. Its directory is created if it is missing.
    pub path: PathBuf,
    /// The file size that triggers rotation.
    pub max_bytes: u64,
    /// Number of rotated files to keep; at least 1.
    pub max_backups: u32,
    /// Rotated files older than this are deleted at startup and at each rotation.
    pub max_age: Option<Duration>,
}

pub(super) struct RotatingFile {
    options: AuditFileOptions,
    /// The open file and its size. `None` after a failure, so that the next append reopens the
    /// path.
    file: Option<(File, u64)>,
}

impl RotatingFile {
    pub fn open(options: AuditFileOptions) -> io::Result<Self> {
        let mut this = Self { options, file: None };
        this.file = Some(this.open_current()?);
        this.prune()?;
        Ok(this)
    }

    /// Appends a whole line, or nothing.
    pub fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let length = line.len() as u64;
        let (mut file, mut size) = self.file.take().map_or_else(|| self.open_current(), Ok)?;
        if size > 0 && size + length > self.options.max_bytes {
            self.rotate()?;
            (file, size) = self.open_current()?;
        }
        if let Err(error) = file.write_all(line) {
            // A partial line would also corrupt the next one. Report the write error even if
            // truncation fails.
            let _ = file.set_len(size);
            return Err(error);
        }
        self.file = Some((file, size + length));
        Ok(())
    }

    fn open_current(&self) -> io::Result<(File, u64)> {
        let path = &self.options.path;
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let file = File::options().append(true).create(true).mode(0o600).open(path)?;
        let metadata = file.metadata()?;
        // Rotation would rename a device such as /dev/stdout.
        if !metadata.is_file() || path.is_symlink() {
            return Err(io::Error::other("not a regular file; use - for standard output"));
        }
        Ok((file, metadata.len()))
    }

    fn backup(&self, number: u32) -> PathBuf {
        let mut path = self.options.path.clone().into_os_string();
        path.push(format!(".{number}"));
        path.into()
    }

    fn rotate(&self) -> io::Result<()> {
        for number in (1..self.options.max_backups).rev() {
            ignore_missing(fs::rename(self.backup(number), self.backup(number + 1)))?;
        }
        ignore_missing(fs::rename(&self.options.path, self.backup(1)))?;
        self.prune()
    }

    /// Deletes backups older than `max_age` or beyond `max_backups` (left by a previously higher
    /// limit).
    fn prune(&self) -> io::Result<()> {
        let AuditFileOptions { max_backups, max_age, .. } = self.options;
        let now = time::timestamp().as_second();
        for number in 1.. {
            let path = self.backup(number);
            match path.metadata() {
                Ok(metadata) => {
                    let age = u64::try_from(now - metadata.mtime()).unwrap_or(0);
                    if number > max_backups || max_age.is_some_and(|max| age > max.as_secs()) {
                        ignore_missing(fs::remove_file(path))?;
                    }
                }
                Err(_) if number > max_backups => break,
                Err(_) => {}
            }
        }
        Ok(())
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_bounds_the_size() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let options = AuditFileOptions { path, max_bytes: 4, max_backups: 2, max_age: None };
        let contents = || {
            let read = |name| fs::read_to_string(dir.path().join(name)).unwrap_or_default();
            ["log", "log.1", "log.2", "log.3"].map(read)
        };
        for line in ["a\n", "b\n", "c\n", "d\n", "e\n", "f\n", "g\n"] {
            // Reopen for each line, as after a restart.
            RotatingFile::open(options.clone()).unwrap().append(line.as_bytes()).unwrap();
        }
        assert_eq!(contents(), ["g\n", "e\nf\n", "c\nd\n", ""]);
        assert_eq!(options.path.metadata().unwrap().mode() & 0o777, 0o600);

        RotatingFile::open(AuditFileOptions { max_backups: 1, ..options.clone() }).unwrap();
        assert_eq!(contents(), ["g\n", "e\nf\n", "", ""]);
        File::open(dir.path().join("log.1")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let max_age = Some(Duration::from_secs(86_400));
        RotatingFile::open(AuditFileOptions { max_age, ..options }).unwrap();
        assert_eq!(contents(), ["g\n", "", "", ""]);
    }
}
