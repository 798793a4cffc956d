//! File helpers for the data directory: owner-only permissions, and idempotent removal.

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
