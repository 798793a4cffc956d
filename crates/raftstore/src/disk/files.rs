//! File helpers for the data directory: owner-only permissions, and idempotent removal.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Who may read what a master keeps: nobody else.
pub(crate) const PRIVATE_FILE: u32 = 0o600;

/// Makes a directory, if it is not there, in which no other user of the machine reads: Secrets are in
/// all that a master keeps. The directory around it may be one that others share.
pub(crate) fn private_directory(path: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o700))
}

/// Removes a file, or a directory with all it holds; that it is not there is as good.
pub(crate) fn remove(path: &Path) -> std::io::Result<()> {
    let removed =
        if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
