//! The crate's error type.

use std::io;
use std::path::PathBuf;

/// Why keys could not be loaded or used. No message contains key material.
#[derive(Debug, thiserror::Error)]
pub enum EncryptionError {
    /// A key that is needed is not among the loaded ones.
    #[error("encryption key {id} is needed, but {remedy}")]
    MissingKey {
        /// ID of the key.
        id: String,
        /// Where it was looked for, and what to do.
        remedy: String,
    },
    /// The key is present, but the value fails authentication.
    #[error(
        "failed to decrypt {store_key} with encryption key {id}: the value is damaged or was \
         copied from another store key; restore a backup"
    )]
    Damaged {
        /// The value's store key, escaped.
        store_key: String,
        /// ID of the key that the value names.
        id: String,
    },
    /// The key file cannot be read or written.
    #[error("failed to {action} the encryption key file {}: {error}", path.display())]
    File {
        /// `read` or `write`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The key command failed.
    #[error("--encryption-key-command {0}")]
    Command(String),
    /// The text is not a list of keys.
    #[error(
        "{location} {problem}; expected one key per line, each 32 bytes in base64 (`head -c 32 \
         /dev/urandom | base64`)"
    )]
    Format {
        /// Where the text came from.
        location: String,
        /// What is wrong with it.
        problem: String,
    },
    /// Keys can only be added to a file.
    #[error("cannot add an encryption key: this master has no --encryption-key-file")]
    NoFile,
    /// The random number generator or the cipher failed.
    #[error("failed to {0}")]
    Crypto(&'static str),
}
