//! Whether this process still runs the binary that is installed.

use std::path::PathBuf;

/// The path by which this process was started. Unlike /proc/self/exe, it still leads to the installed
/// file after a rename or through a symlink.
#[must_use]
pub fn installed_binary() -> PathBuf {
    PathBuf::from(std::env::args_os().next().unwrap_or_default())
}

/// Whether [`installed_binary`] is another file than the one that runs. A relative path says nothing.
///
/// # Errors
/// If that file is missing.
#[cfg(target_os = "linux")]
pub fn is_binary_replaced() -> std::io::Result<bool> {
    use std::os::unix::fs::MetadataExt as _;
    let id = |path: PathBuf| path.metadata().map(|file| (file.dev(), file.ino()));
    let installed = installed_binary();
    Ok(installed.is_absolute() && id(installed)? != id("/proc/self/exe".into())?)
}
