//! File operations whose errors name the path.

use std::path::Path;
use std::{fs, io};

use quorate_cli::error::{CliError, Result};

/// Creates a directory and its parents.
pub fn create_dir(path: &Path) -> Result<()> {
    fs::create_dir_all(path)
        .map_err(|error| CliError::local(format!("cannot create {}: {error}", path.display())))
}

/// Removes a file, if it exists.
pub fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(CliError::local(format!("cannot remove {}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}
