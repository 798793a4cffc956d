//! Contexts: the clusters that a user has saved under a name, and which of them is current.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::cluster_file::{ClusterFile, ClusterFileError};
use crate::config::source::read_text;

const MAX_NAME_BYTES: usize = 63;

/// The contexts in one state directory. Each is a cluster directory.
#[derive(Clone, Debug)]
pub struct Contexts {
    home: PathBuf,
}

impl Contexts {
    /// Stands for the cluster of this machine, which is not saved: see [`ClusterFile::of_machine`].
    pub const DEFAULT: &str = "default";

    /// Those in [`ClusterFile::state_home`].
    #[must_use]
    pub fn of_user() -> Self {
        Self { home: ClusterFile::state_home() }
    }

    /// Those in another state directory.
    #[must_use]
    pub fn at(home: &Path) -> Self {
        Self { home: home.to_owned() }
    }

    /// The parent of all contexts' directories.
    #[must_use]
    pub fn root(&self) -> PathBuf {
        self.home.join("contexts")
    }

    /// Where a context is, or would be.
    ///
    /// # Errors
    /// When no context can be saved under that name.
    pub fn directory(&self, name: &str) -> Result<PathBuf, ClusterFileError> {
        if !is_name(name) || name == Self::DEFAULT {
            return Err(ClusterFileError::ContextName(name.to_owned()));
        }
        Ok(self.root().join(name))
    }

    /// A context's cluster.
    ///
    /// # Errors
    /// When it is missing or damaged.
    pub fn load(&self, name: &str) -> Result<ClusterFile, ClusterFileError> {
        if name == Self::DEFAULT {
            return ClusterFile::of_machine();
        }
        let directory = self.directory(name)?;
        if matches!(directory.try_exists(), Ok(false)) {
            return Err(ClusterFileError::NoContext(name.to_owned()));
        }
        ClusterFile::load(&directory.join(ClusterFile::FILE_NAME)).map_err(|error| {
            ClusterFileError::DamagedContext { name: name.to_owned(), error: Box::new(error) }
        })
    }

    /// The name of the current context, which may have been removed since.
    ///
    /// # Errors
    /// When the record of it is damaged.
    pub fn current(&self) -> Result<String, ClusterFileError> {
        let path = self.pointer();
        let error = match read_text(&path) {
            Ok(text) if is_name(text.trim()) => return Ok(text.trim().to_owned()),
            Ok(_) => io::Error::other("it does not hold the name of a context"),
            // As with another user's home: that must not hide the machine's own cluster.
            Err(_) if path.symlink_metadata().is_err() => return Ok(Self::DEFAULT.to_owned()),
            Err(error) => error,
        };
        Err(ClusterFileError::CurrentContext { path, error })
    }

    /// Makes a context the current one.
    ///
    /// # Errors
    /// When it is missing or damaged, or the state directory cannot be written.
    pub fn select(&self, name: &str) -> Result<(), ClusterFileError> {
        let path = self.pointer();
        let written = if name == Self::DEFAULT {
            match fs::remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                other => other,
            }
        } else {
            self.load(name)?;
            quorate_fs_util::replace_file(&path, format!("{name}\n").as_bytes(), 0o600)
        };
        written.map_err(|error| ClusterFileError::Io { path, error })
    }

    fn pointer(&self) -> PathBuf {
        self.home.join("current-context")
    }
}

fn is_name(name: &str) -> bool {
    name.len() <= MAX_NAME_BYTES
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
