//! File helpers for the data directory.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Owner-only mode for a master's files.
pub(crate) const PRIVATE_FILE: u32 = 0o600;

/// Creates the directory if needed and makes it owner-only, because any of a master's files may
/// contain Secrets. The parent directory may be shared with other users.
pub(crate) fn private_directory(path: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o700))
}

/// Removes a file, or a directory recursively. A missing path is not an error.
pub(crate) fn remove(path: &Path) -> std::io::Result<()> {
    let removed =
        if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Reads a file; `None` if it does not exist. One with a bad sector reads as empty, which no format
/// here accepts.
pub(crate) fn read(path: &Path) -> std::io::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.raw_os_error() == Some(nix::libc::EIO) => Ok(Some(Vec::new())),
        read => read.map(Some),
    }
}

/// Total size of the files in a directory, ignoring files deleted concurrently.
pub(crate) fn directory_bytes(directory: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    entries.flatten().filter_map(|entry| entry.metadata().ok()).map(|file| file.len()).sum()
}
