//! File operations whose errors name the path.

use std::path::Path;
use std::{fs, io};

use quorate_cli::error::{CliError, Result};

/// The conversion of an error to `cannot VERB PATH: ERROR`.
pub fn cannot(verb: &str, path: &Path) -> impl Fn(io::Error) -> CliError {
    move |error| CliError::local(format!("cannot {verb} {}: {error}", path.display()))
}

/// Creates a directory and its parents.
pub fn create_dir(path: &Path) -> Result<()> {
    fs::create_dir_all(path).map_err(cannot("create", path))
}

/// Removes a file, if it exists.
pub fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(cannot("remove", path)),
    }
}
