//! The cryptography of all TLS connections.

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::crypto::ring::{self, kx_group};

/// ring, with X25519 first: rustls would begin with P-384, which costs many times as much.
#[must_use]
#[expect(deprecated, reason = "ring has no post-quantum key exchange; deny.toml says why it stays")]
pub fn crypto_provider() -> CryptoProvider {
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..ring::default_provider() }
}

/// Makes [`crypto_provider`] that of libraries which take none, such as tonic and reqwest. Further
/// calls do nothing.
pub fn install_crypto_provider() {
    if CryptoProvider::get_default().is_none() {
        let _ = crypto_provider().install_default();
    }
}
