//! Credential ids: the identity of a certificate across renewals, by which it is revoked.

use std::fmt;
use std::str::FromStr;

use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::CertificateError;

/// A certificate carries its id as an organisational unit with this prefix.
pub(crate) const UNIT_PREFIX: &str = "quorate:credential:";
/// With the prefix and the time, this fits X.509's limit of 64 characters for a unit.
const RANDOM_BYTES: usize = 12;
/// How much of the public key's hash identifies a certificate that carries no id.
const KEY_HASH_BYTES: usize = 16;

/// Identifies a certificate and all its renewals. Written `MILLISECONDS-HEX`, and ordered by age.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CredentialId {
    created_ms: u64,
    unique: String,
}

impl CredentialId {
    /// A new id, created now.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn new() -> Result<Self, CertificateError> {
        Self::after(0)
    }

    /// A new id that counts as created after `unix_ms`, even if this machine's clock is behind.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn after(unix_ms: u64) -> Result<Self, CertificateError> {
        let now = u64::try_from(quorate_clock::since_epoch().as_millis()).unwrap_or(u64::MAX);
        let created_ms = now.max(unix_ms.saturating_add(1));
        Ok(Self { created_ms, unique: hex::encode(random::<RANDOM_BYTES>()?) })
    }

    /// The id of a certificate that carries none, from its SubjectPublicKeyInfo in DER.
    pub(crate) fn of_key(spki: &[u8]) -> Self {
        Self {
            created_ms: 0,
            unique: hex::encode(&digest(&SHA256, spki).as_ref()[..KEY_HASH_BYTES]),
        }
    }

    /// When it was created, in milliseconds since 1970; 0 for a certificate that carries no id.
    #[must_use]
    pub fn created_ms(&self) -> u64 {
        self.created_ms
    }
}

impl fmt::Display for CredentialId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.created_ms, self.unique)
    }
}

impl FromStr for CredentialId {
    type Err = CertificateError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || CertificateError::InvalidId(text.to_owned());
        let (created, unique) = text.split_once('-').ok_or_else(invalid)?;
        if !(1..=64).contains(&unique.len()) || !unique.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(invalid());
        }
        Ok(Self { created_ms: created.parse().map_err(|_| invalid())?, unique: unique.to_owned() })
    }
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], CertificateError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| CertificateError::Random)?;
    Ok(bytes)
}
