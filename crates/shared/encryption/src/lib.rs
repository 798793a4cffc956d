//! Encryption at rest: keys from a file or a command, and authenticated encryption of stored values.
//!
//! This crate knows nothing of the store. The registry decides when to seal, and
//! `quorate-admin` enables encryption and rotates keys. See OVERVIEW.md.

mod error;
mod key;
mod keys;
mod source;

pub use error::EncryptionError;
pub use key::sealed_with;
pub use keys::Keys;
pub use source::KeySource;

/// Name of the key file in a master's TLS directory.
pub const KEY_FILE: &str = "encryption.key";

/// Store key of the record whose value is the ID of the key that seals new values. Without it,
/// values are stored in plaintext.
pub const ACTIVE_KEY: &[u8] = b"\0quorate/encryption/active";

/// Store key of the record whose value is the ID of the last key whose activation was completed:
/// every protected value was rewritten, and every master erased the earlier copies.
pub const COMPLETED_KEY: &[u8] = b"\0quorate/encryption/completed";

/// Prefix of the store keys of Secrets. The service account and front-proxy keys are Secrets.
pub const SECRETS_PREFIX: &[u8] = b"/registry/secrets/";

/// Store key of the etcd API's users, their password hashes and the key that signs their tokens.
pub const ETCD_AUTH_KEY: &[u8] = b"\0quorate/etcd/auth";

/// Prefix of the store keys of the S3 keys for cluster backups. Written from cluster version 5 on.
pub const BACKUP_KEYS_PREFIX: &[u8] = b"\0quorate/backup/keys/";

/// Prefixes of all store keys whose values are encrypted.
pub const PROTECTED_PREFIXES: [&[u8]; 3] = [BACKUP_KEYS_PREFIX, ETCD_AUTH_KEY, SECRETS_PREFIX];

/// Whether the value of `store_key` is encrypted in a cluster that has encryption enabled.
#[must_use]
pub fn is_protected(store_key: &[u8]) -> bool {
    PROTECTED_PREFIXES.iter().any(|prefix| store_key.starts_with(prefix))
}
