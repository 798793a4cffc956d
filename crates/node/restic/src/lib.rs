// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod backup;
mod draft;
mod listing;
mod maintenance;
mod remains;
mod restore;
mod root;
mod runner;
mod scan;

use std::io;
use std::time::Duration;

use quorate_objects::volume_backup::NoDefault;

pub use self::draft::{Draft, Plan, Saved};
pub use self::listing::{Listing, Snapshot};
pub use self::maintenance::is_damage;
pub use self::root::Root;
pub use self::runner::{LONG, Restic, SHORT, is_installed};

/// Why work on a repository failed.
#[derive(Debug, thiserror::Error)]
pub enum ResticError {
    #[error("restic is not installed; install the package restic")]
    NotInstalled,
    #[error("restic {command} failed: {message}")]
    Failed { command: &'static str, code: Option<i32>, message: String },
    #[error("restic {command} timed out; its output was {output:?}")]
    Timeout { command: &'static str, output: String },
    #[error("S3 refuses the key; correct it with `quorate volume configure`: {0}")]
    KeyRefused(String),
    #[error("failed to {what}: {source}")]
    Io { what: String, source: io::Error },
    #[error("restic {0} reported success without the expected result; try again")]
    Unproven(&'static str),
    #[error(
        "the repository is damaged: backup {0} cannot be read; restore another with --backup ID, \
         and to give that one up, delete its file in the repository's snapshots/"
    )]
    Unreadable(String),
    #[error("{0} is damaged: it has data, but no file config; put that back, or move it away")]
    NoConfig(String),
    #[error("{location} {source}")]
    NoDefault { location: String, source: NoDefault },
    #[error("{location} has no backup {id}")]
    NotFound { location: String, id: String },
    #[error("{location} has several backups whose ID begins with {id}")]
    Ambiguous { location: String, id: String },
    #[error(
        "the volume is empty, but has earlier backups, which are kept; restore one, or turn the \
         schedule off"
    )]
    Empty,
    #[error(
        "the new volume is not empty: either a restore into it was interrupted, or its \
         StorageClass gives all PVCs the same directory"
    )]
    NotEmpty,
    #[error(
        "the target of a symlink is not UTF-8, and this restic would alter it; install restic \
         0.16.1 or later"
    )]
    RawLinks,
    #[error(
        "files changed although the volume's containers were paused; stop its other writers, on \
         the host or on other nodes"
    )]
    OtherWriter,
    #[error("the volume was saved, but {0}")]
    Maintenance(Box<ResticError>),
}

/// Runs file system calls, which hang if a network file system does. `what` completes "failed to".
///
/// # Errors
/// If `work` fails or times out.
pub async fn blocking<T: Send + 'static>(
    what: &str,
    timeout: Duration,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, ResticError> {
    let source = match tokio::time::timeout(timeout, quorate_host::blocking_io(work)).await {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => error,
        Err(_) => io::ErrorKind::TimedOut.into(),
    };
    Err(ResticError::Io { what: what.to_owned(), source })
}

#[cfg(test)]
#[path = "restic_test.rs"]
mod tests;
