//! An issuer's public signing keys.

use jsonwebtoken::{Algorithm, DecodingKey};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const MAX_KEYS: usize = 32;
/// Enough for RSA with 8,192 bits.
const MAX_KEY_BYTES: usize = 2048;

/// A public key, with the fields of a JSON Web Key.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(default)]
pub struct Key {
    pub kid: Option<String>,
    kty: String,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl Key {
    /// The key, if it is one for this algorithm. No key is one for a symmetric algorithm.
    pub(crate) fn for_algorithm(&self, algorithm: Algorithm) -> Option<DecodingKey> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        if self.alg.as_ref().is_some_and(|own| own.parse::<Algorithm>().ok() != Some(algorithm)) {
            return None;
        }
        let key = match (self.kty.as_str(), self.crv.as_deref(), algorithm) {
            ("RSA", _, RS256 | RS384 | RS512 | PS256 | PS384 | PS512) => {
                DecodingKey::from_rsa_components(self.n.as_ref()?, self.e.as_ref()?)
            }
            ("EC", Some("P-256"), ES256) | ("EC", Some("P-384"), ES384) => {
                DecodingKey::from_ec_components(self.x.as_ref()?, self.y.as_ref()?)
            }
            ("OKP", Some("Ed25519"), EdDSA) => DecodingKey::from_ed_components(self.x.as_ref()?),
            _ => return None,
        };
        key.ok()
    }

    fn is_usable(&self) -> bool {
        let usual = [Algorithm::RS256, Algorithm::ES256, Algorithm::ES384, Algorithm::EdDSA];
        let own = self.alg.as_ref().and_then(|name| name.parse::<Algorithm>().ok());
        serde_json::to_vec(self).is_ok_and(|json| json.len() <= MAX_KEY_BYTES)
            && usual.into_iter().chain(own).any(|one| self.for_algorithm(one).is_some())
    }
}

/// The signing keys in a JSON Web Key Set, sorted. A key that cannot be used hides no other.
///
/// # Errors
/// If there is none, or there are too many.
pub fn parse_key_set(json: &[u8]) -> Result<Vec<Key>, String> {
    let set: Value =
        serde_json::from_slice(json).map_err(|error| format!("invalid key set: {error}"))?;
    let all = set["keys"].as_array().into_iter().flatten();
    let signing = all.filter(|key| key["use"].is_null() || key["use"] == "sig");
    let mut keys: Vec<Key> =
        signing.filter_map(|key| Key::deserialize(key).ok()).filter(Key::is_usable).collect();
    keys.sort();
    match keys.len() {
        0 => Err("the key set has no RSA, P-256, P-384 or Ed25519 signing key".to_owned()),
        1..=MAX_KEYS => Ok(keys),
        _ => Err(format!("the key set has more than {MAX_KEYS} signing keys")),
    }
}
