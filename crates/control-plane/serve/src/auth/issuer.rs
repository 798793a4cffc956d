//! Service account issuer discovery: the documents with which an OpenID Connect library verifies
//! tokens without asking a master about each.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::DecodingKey;
use quorate_registry::Consistency;
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::token::ISSUER;
use super::{Auth, TokenError};

/// The path of [`issuer_configuration`].
pub const ISSUER_CONFIGURATION_PATH: &str = "/.well-known/openid-configuration";
/// The path of [`Auth::key_set`].
pub const KEY_SET_PATH: &str = "/openid/v1/jwks";
const ALGORITHM: &str = "ES256";
/// Size of one coordinate of a P-256 point.
const COORDINATE_BYTES: usize = 32;

/// The public half of a signing key.
#[derive(Clone)]
pub(super) struct PublicKey {
    /// The `kid` of its tokens: its thumbprint (RFC 7638).
    pub id: String,
    pub decoding: DecodingKey,
    /// Its coordinates, in base64url.
    x: String,
    y: String,
}

impl PublicKey {
    /// Derives it from a PKCS #8 signing key.
    pub fn of(der: &[u8]) -> Result<Self, TokenError> {
        quorate_oidc::install_crypto();
        let pair =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, der, &SystemRandom::new())
                .map_err(|error| TokenError::Key(error.to_string()))?;
        // An uncompressed point: one byte for the format, then both coordinates.
        let point: &[u8] = pair.public_key().as_ref();
        let (x, y) = point[1..].split_at(COORDINATE_BYTES);
        let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        let canonical = format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#);
        let id = URL_SAFE_NO_PAD.encode(digest(&SHA256, canonical.as_bytes()));
        Ok(Self { id, decoding: DecodingKey::from_ec_der(point), x, y })
    }

    fn jwk(&self) -> Value {
        json!({
            "use": "sig", "kty": "EC", "crv": "P-256", "alg": ALGORITHM,
            "kid": self.id, "x": self.x, "y": self.y,
        })
    }
}

/// The OpenID provider configuration, with the fields that a verifier needs.
pub fn issuer_configuration() -> Value {
    json!({
        "issuer": ISSUER,
        "jwks_uri": format!("{ISSUER}{KEY_SET_PATH}"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": [ALGORITHM],
    })
}

impl Auth {
    /// The JSON Web Key Set of the keys whose tokens are accepted.
    ///
    /// # Errors
    /// If the signing key is malformed, or is missing and cannot be created.
    pub async fn key_set(&self) -> Result<Value, TokenError> {
        // A verifier asks when it meets a new key, which another master may have used a moment ago.
        if let Err(error) = self.registry.sync_cache(Consistency::Linearizable).await {
            tracing::debug!(%error, "failed to sync the cache; serving the known signing keys");
        }
        let keys = self.tokens.public_keys().await?;
        let keys: Vec<Value> = keys.iter().map(PublicKey::jwk).collect();
        Ok(json!({"keys": keys}))
    }
}
