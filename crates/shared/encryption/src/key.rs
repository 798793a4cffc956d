//! One AES-256-GCM key, its text form, and the format of the values that it seals:
//! `quorate:enc:v1:<key ID>:`, a random 12-byte nonce, the ciphertext and the 16-byte tag.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::error::EncryptionError;

/// Neither JSON nor a protobuf message that Quorate stores begins with this.
const MAGIC: &[u8] = b"quorate:enc:v1:";
const KEY_BYTES: usize = 32;
const ID_DIGITS: usize = 16;
const HEADER_BYTES: usize = MAGIC.len() + ID_DIGITS + 1;

/// The ID of the key that sealed `stored`; `None` for plaintext.
#[must_use]
pub fn sealed_with(stored: &[u8]) -> Option<String> {
    let id = stored.get(..HEADER_BYTES)?.strip_prefix(MAGIC)?.strip_suffix(b":")?;
    id.iter().all(u8::is_ascii_hexdigit).then(|| String::from_utf8_lossy(id).into_owned())
}

pub(crate) struct Key {
    /// Derived from the key, so that equal IDs mean equal keys on every machine.
    pub id: String,
    material: [u8; KEY_BYTES],
    cipher: LessSafeKey,
}

impl Key {
    pub fn generate() -> Result<Self, EncryptionError> {
        Self::new(random()?).ok_or(EncryptionError::Crypto("create an encryption key"))
    }

    /// From one line of a key file.
    pub fn parse(line: &str) -> Option<Self> {
        Self::new(STANDARD.decode(line).ok()?.try_into().ok()?)
    }

    fn new(material: [u8; KEY_BYTES]) -> Option<Self> {
        let hash = digest(&SHA256, &[b"quorate key id\0".as_slice(), &material].concat());
        let id = hex::encode(&hash.as_ref()[..ID_DIGITS / 2]);
        let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &material).ok()?);
        Some(Self { id, material, cipher })
    }

    /// Its lines in a key file.
    pub fn to_text(&self) -> String {
        format!("# key {}\n{}\n", self.id, STANDARD.encode(self.material))
    }

    pub fn seal(&self, store_key: &[u8], plain: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        let nonce: [u8; NONCE_LEN] = random()?;
        let mut sealed = [MAGIC, self.id.as_bytes(), b":", &nonce, plain].concat();
        let (nonce, aad) = (Nonce::assume_unique_for_key(nonce), Aad::from(store_key));
        let body = &mut sealed[HEADER_BYTES + NONCE_LEN..];
        let tag = self.cipher.seal_in_place_separate_tag(nonce, aad, body);
        let tag = tag.map_err(|_| EncryptionError::Crypto("encrypt a value"))?;
        sealed.extend_from_slice(tag.as_ref());
        Ok(sealed)
    }

    /// `None` when the value fails authentication.
    pub fn open(&self, store_key: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
        let (nonce, body) = stored.get(HEADER_BYTES..)?.split_first_chunk::<NONCE_LEN>()?;
        let (nonce, aad) = (Nonce::assume_unique_for_key(*nonce), Aad::from(store_key));
        let mut plain = body.to_vec();
        let length = self.cipher.open_in_place(nonce, aad, &mut plain).ok()?.len();
        plain.truncate(length);
        Some(plain)
    }
}

fn random<const N: usize>() -> Result<[u8; N], EncryptionError> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map(|()| bytes).map_err(|_| EncryptionError::Crypto("generate random bytes"))
}
