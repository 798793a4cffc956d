//! Content addressing: digests, blob names, and the parts of an OCI image configuration that name
//! an image's layers.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{MAX_CONFIG_BYTES, MAX_LAYERS};

const ALGORITHM: &str = "sha256:";
const HEX_DIGITS: usize = 64;

/// Why a digest, a blob name or a configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ContentError {
    #[error("a digest must be \"sha256:\" and 64 lowercase hexadecimal digits")]
    Digest,
    #[error("a blob's name must end with .json or .gz")]
    BlobName,
    #[error("invalid image configuration: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the image's configuration exceeds {MAX_CONFIG_BYTES} bytes; shorten its labels")]
    ConfigSize,
    #[error("the image has {0} layers, and the limit is {MAX_LAYERS}; combine its build steps")]
    Layers(usize),
}

/// A SHA-256 digest, written as `sha256:HEX`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(String);

impl Digest {
    /// The digest whose value is `hash`, the output of SHA-256.
    #[must_use]
    pub fn from_hash(hash: &[u8]) -> Self {
        Self(format!("{ALGORITHM}{}", hex::encode(hash)))
    }

    /// Every digest that occurs in `text`.
    pub fn all_in(text: &str) -> impl Iterator<Item = Self> {
        let length = ALGORITHM.len() + HEX_DIGITS;
        text.match_indices(ALGORITHM)
            .filter_map(move |(at, _)| text.get(at..at + length)?.parse().ok())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The digest without its algorithm.
    #[must_use]
    pub fn hex(&self) -> &str {
        self.0.trim_start_matches(ALGORITHM)
    }
}

impl TryFrom<String> for Digest {
    type Error = ContentError;

    fn try_from(text: String) -> Result<Self, ContentError> {
        let hex = text.strip_prefix(ALGORITHM).unwrap_or_default();
        let is_valid =
            hex.len() == HEX_DIGITS && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        if is_valid { Ok(Self(text)) } else { Err(ContentError::Digest) }
    }
}

impl FromStr for Digest {
    type Err = ContentError;

    fn from_str(text: &str) -> Result<Self, ContentError> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A part of an image. Its text form is its file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Blob {
    /// A configuration, whose digest is the image's.
    Config(Digest),
    /// A gzip-compressed layer, by the digest of its uncompressed content. So the same layer has
    /// the same name, whoever compressed it.
    Layer(Digest),
}

impl Blob {
    #[must_use]
    pub fn digest(&self) -> &Digest {
        match self {
            Self::Config(digest) | Self::Layer(digest) => digest,
        }
    }
}

impl FromStr for Blob {
    type Err = ContentError;

    fn from_str(name: &str) -> Result<Self, ContentError> {
        let digest = |hex: &str| Digest::try_from(format!("{ALGORITHM}{hex}"));
        match name.split_once('.') {
            Some((hex, "json")) => digest(hex).map(Self::Config),
            Some((hex, "gz")) => digest(hex).map(Self::Layer),
            _ => Err(ContentError::BlobName),
        }
    }
}

impl fmt::Display for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(digest) => write!(f, "{}.json", digest.hex()),
            Self::Layer(digest) => write!(f, "{}.gz", digest.hex()),
        }
    }
}

/// The platform and the layers of an image.
#[derive(Clone, Debug, Deserialize)]
pub struct Config {
    pub architecture: String,
    pub os: String,
    /// The same image for other architectures. A push adds them, so that one digest pins them all.
    #[serde(default, rename = "dev.quorate.variants")]
    pub variants: BTreeSet<Digest>,
    rootfs: RootFilesystem,
}

#[derive(Clone, Debug, Deserialize)]
struct RootFilesystem {
    diff_ids: Option<Vec<Digest>>,
}

impl Config {
    /// Reads an OCI image configuration.
    ///
    /// # Errors
    /// If it is malformed or exceeds a limit.
    pub fn parse(json: &[u8]) -> Result<Self, ContentError> {
        if json.len() as u64 > MAX_CONFIG_BYTES {
            return Err(ContentError::ConfigSize);
        }
        let config: Self = serde_json::from_slice(json)?;
        match config.layers().len() {
            count if count > MAX_LAYERS => Err(ContentError::Layers(count)),
            _ => Ok(config),
        }
    }

    /// The layers, lowest first. One may occur several times.
    #[must_use]
    pub fn layers(&self) -> &[Digest] {
        self.rootfs.diff_ids.as_deref().unwrap_or_default()
    }

    /// All blobs of the image. `digest` is that of this configuration.
    #[must_use]
    pub fn blobs(&self, digest: &Digest) -> BTreeSet<Blob> {
        let layers = self.layers().iter().cloned().map(Blob::Layer);
        layers.chain([Blob::Config(digest.clone())]).collect()
    }
}
