//! [`Keys`]: the keys of a process, loaded from one source.

use std::borrow::Cow;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::error::EncryptionError;
use crate::key::{Key, sealed_with};
use crate::source::{KeySource, update_file};

const FILE_HEADER: &str = "\
# Quorate encryption keys. Keep a copy of this file outside the cluster, apart from its backups:
# without it, no master's data and no backup can be restored. Keep an old key for as long as you
# keep a backup that was made with it.
";

/// A set of encryption keys. Clones share it. The default has no keys and no source.
#[derive(Clone, Default)]
pub struct Keys(Arc<Shared>);

#[derive(Default)]
struct Shared {
    source: Option<KeySource>,
    /// Whether the source may be missing or empty.
    optional: bool,
    loaded: RwLock<Loaded>,
    /// Serialises reloads, so that an older reading never replaces a newer one.
    reloading: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Loaded {
    /// What the source listed when it was last read, in its order.
    listed: Vec<Arc<Key>>,
    /// Keys that have left the source. A running master keeps them, so that a mistake in the file
    /// can be repaired before it causes an outage.
    dropped: Vec<Arc<Key>>,
}

impl Keys {
    /// Loads the keys of `source`.
    ///
    /// # Errors
    /// When the file is missing, the command fails, or the text is invalid or has no key.
    pub async fn load(source: KeySource) -> Result<Self, EncryptionError> {
        Self::from_source(source, false).await
    }

    /// Loads the keys of a file that need not exist yet.
    ///
    /// # Errors
    /// When the file exists and is unreadable or invalid.
    pub async fn load_optional(path: PathBuf) -> Result<Self, EncryptionError> {
        Self::from_source(KeySource::File(path), true).await
    }

    async fn from_source(source: KeySource, optional: bool) -> Result<Self, EncryptionError> {
        let keys = Self(Arc::new(Shared { source: Some(source), optional, ..Shared::default() }));
        keys.reload().await?;
        Ok(keys)
    }

    /// The keys in the text of a key file. They have no source.
    ///
    /// # Errors
    /// [`EncryptionError::Format`] when the text is invalid or has no key.
    pub fn from_text(text: &str) -> Result<Self, EncryptionError> {
        let keys = Self::default();
        keys.0.loaded.write().listed = parse(text, &"the key text", false)?;
        Ok(keys)
    }

    /// The text of a new key file with one random key.
    ///
    /// # Errors
    /// When the system has no random numbers.
    pub fn generate() -> Result<String, EncryptionError> {
        Ok(format!("{FILE_HEADER}{}", Key::generate()?.to_text()))
    }

    /// Reads the source again. Keys that it no longer lists still seal and open.
    ///
    /// # Errors
    /// As [`Self::load`]; nothing has changed then.
    pub async fn reload(&self) -> Result<(), EncryptionError> {
        let Shared { source: Some(source), optional, loaded, reloading } = &*self.0 else {
            return Ok(());
        };
        let _reloading = reloading.lock().await;
        let text = match Box::pin(source.read()).await {
            Err(EncryptionError::File { error, .. })
                if *optional && error.kind() == io::ErrorKind::NotFound =>
            {
                String::new()
            }
            text => text?,
        };
        let listed = parse(&text, source, *optional)?;
        let mut loaded = loaded.write();
        let dropped = loaded.all().filter(|key| !contains(&listed, key)).cloned().collect();
        *loaded = Loaded { listed, dropped };
        Ok(())
    }

    /// Durably appends those of `new` to the key file that it lacks, and reloads it.
    ///
    /// # Errors
    /// [`EncryptionError::NoFile`] unless the source is a file; when the file is invalid or cannot
    /// be written.
    pub async fn append(&self, new: &Self) -> Result<(), EncryptionError> {
        let Some(KeySource::File(path)) = self.source().cloned() else {
            return Err(EncryptionError::NoFile);
        };
        let new = new.0.loaded.read().listed.clone();
        let write = move || {
            update_file(&path, |old| {
                let present = parse(old, &path.display(), true)?;
                let mut text = if old.is_empty() { FILE_HEADER } else { old }.to_owned();
                for key in new.iter().filter(|key| !contains(&present, key)) {
                    if !text.ends_with('\n') {
                        text.push('\n');
                    }
                    text.push_str(&key.to_text());
                }
                Ok(text)
            })
        };
        let written = quorate_host::spawn_blocking(write).await;
        written.map_err(|_| EncryptionError::Crypto("update the encryption key file"))??;
        self.reload().await
    }

    /// The IDs of the keys that the source lists, in its order.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        self.0.loaded.read().listed.iter().map(|key| key.id.clone()).collect()
    }

    /// Where the keys come from.
    #[must_use]
    pub fn source(&self) -> Option<&KeySource> {
        self.0.source.as_ref()
    }

    /// The text of a key file with all keys. It is secret.
    #[must_use]
    pub fn to_text(&self) -> String {
        let keys: String = self.0.loaded.read().all().map(|key| key.to_text()).collect();
        format!("{FILE_HEADER}{keys}")
    }

    /// Checks that the key `id` can be used, and reloads the source once if it cannot.
    ///
    /// # Errors
    /// [`EncryptionError::MissingKey`], with the reason if the reload failed.
    pub async fn require(&self, id: &str) -> Result<(), EncryptionError> {
        if self.key(id).is_ok() {
            return Ok(());
        }
        match self.reload().await {
            Ok(()) => self.key(id).map(drop),
            Err(error) => Err(EncryptionError::MissingKey {
                id: id.to_owned(),
                remedy: format!("the keys cannot be loaded: {error}"),
            }),
        }
    }

    /// Encrypts the value of `store_key` with the key `id`. It opens only under that store key.
    ///
    /// # Errors
    /// [`EncryptionError::MissingKey`]; when the system has no random numbers.
    pub fn seal(
        &self,
        id: &str,
        store_key: &[u8],
        plain: &[u8],
    ) -> Result<Vec<u8>, EncryptionError> {
        self.key(id)?.seal(store_key, plain)
    }

    /// Decrypts the value of `store_key`. Plaintext is returned as it is.
    ///
    /// # Errors
    /// [`EncryptionError::MissingKey`], [`EncryptionError::Damaged`]
    pub fn open<'a>(
        &self,
        store_key: &[u8],
        stored: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, EncryptionError> {
        let Some(id) = sealed_with(stored) else { return Ok(Cow::Borrowed(stored)) };
        let plain = self.key(&id)?.open(store_key, stored);
        plain.map(Cow::Owned).ok_or_else(|| EncryptionError::Damaged {
            store_key: store_key.escape_ascii().to_string(),
            id,
        })
    }

    fn key(&self, id: &str) -> Result<Arc<Key>, EncryptionError> {
        let found = self.0.loaded.read().all().find(|key| key.id == id).cloned();
        found.ok_or_else(|| {
            let remedy = match self.source() {
                Some(KeySource::File(path)) => format!(
                    "it is not in {}; copy the key file from a master or from where you keep it",
                    path.display()
                ),
                Some(source) => format!("it is not in {source}; make the command print it"),
                None => "it was not given; pass the cluster's encryption.key with \
                         --encryption-key-file, or use --encryption-key-command"
                    .to_owned(),
            };
            EncryptionError::MissingKey { id: id.to_owned(), remedy }
        })
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").field("source", &self.source()).field("ids", &self.ids()).finish()
    }
}

impl Loaded {
    fn all(&self) -> impl Iterator<Item = &Arc<Key>> {
        self.listed.iter().chain(&self.dropped)
    }
}

fn contains(keys: &[Arc<Key>], key: &Key) -> bool {
    keys.iter().any(|known| known.id == key.id)
}

/// The distinct keys in `text`, which came from `location`.
fn parse(
    text: &str,
    location: &dyn fmt::Display,
    may_be_empty: bool,
) -> Result<Vec<Arc<Key>>, EncryptionError> {
    let invalid = |problem| EncryptionError::Format { location: location.to_string(), problem };
    let mut keys = Vec::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let key = Key::parse(line)
            .ok_or_else(|| invalid(format!("has an invalid key on line {}", index + 1)))?;
        if !contains(&keys, &key) {
            keys.push(Arc::new(key));
        }
    }
    if keys.is_empty() && !may_be_empty {
        return Err(invalid("has no key".to_owned()));
    }
    Ok(keys)
}

#[cfg(test)]
#[path = "keys_test.rs"]
mod tests;
