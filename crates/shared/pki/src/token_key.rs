//! The key that signs service account tokens.

use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};

/// Generates a P-256 key, in PKCS #8.
///
/// # Errors
/// When the system has no randomness.
pub fn token_key() -> Result<Vec<u8>, &'static str> {
    let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
    key.map(|key| key.as_ref().to_vec()).map_err(|_| "failed to generate a signing key")
}
