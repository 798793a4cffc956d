//! The encryption key file of this machine's master. A key is never overwritten: old backups may
//! need it.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file::write_atomically;
use quorate_encryption::{EncryptionError, KEY_FILE, Keys};

use crate::files::{cannot, create_dir};

/// Makes `keys` the content of the key file in `pki`; `None` leaves no key file. A file with other
/// keys is kept under another name.
///
/// # Errors
/// When the present file is not a key file, or the disk refuses.
pub async fn install(pki: &Path, keys: Option<&Keys>) -> Result<()> {
    let path = pki.join(KEY_FILE);
    let present = Keys::load_optional(path.clone()).await.map_err(key_error)?.ids();
    let wanted = keys.map(Keys::ids).unwrap_or_default();
    if present == wanted {
        return Ok(());
    }
    if let Some(id) = present.iter().find(|id| !wanted.contains(id)) {
        let old = pki.join(format!("{KEY_FILE}.{id}"));
        fs::rename(&path, &old).map_err(cannot("rename", &path))?;
        eprintln!("The earlier encryption key is now in {}: old backups need it.", old.display());
    }
    let Some(keys) = keys else { return Ok(()) };
    create_dir(pki)?;
    write_atomically(&path, keys.to_text().as_bytes(), 0o600)
}

/// Whether this is the key file, or one that [`install`] has set aside.
fn is_key_file(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(KEY_FILE))
}

/// Whether `leave` keeps this file. One that was set aside may be the only copy, so it always stays.
#[must_use]
pub fn is_kept(path: &Path, keep_current: bool) -> bool {
    is_key_file(path) && (keep_current || !path.ends_with(KEY_FILE))
}

#[must_use]
pub fn files(pki: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(pki).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| is_key_file(path)).collect()
}

pub fn key_error(error: EncryptionError) -> CliError {
    CliError::local(error.to_string())
}
