//! A master's flags for encryption at rest, and loading its keys.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_encryption::{KEY_FILE, KeySource, Keys};

use crate::error::MasterError;

/// Where a master's encryption keys come from.
#[derive(Args, Debug)]
pub struct EncryptionArgs {
    /// File with the keys that encrypt Secrets at rest, one per line [default: encryption.key in
    /// --tls-dir, if it exists]
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
    /// Shell command that prints the keys instead, one per line and the newest first
    #[arg(
        long,
        value_name = "COMMAND",
        env = "QUORATE_ENCRYPTION_KEY_COMMAND",
        hide_env_values = true
    )]
    encryption_key_command: Option<String>,
}

impl EncryptionArgs {
    /// Loads the keys.
    ///
    /// # Errors
    /// When the flags conflict, or the source that they name cannot be read or has no key.
    pub async fn load(&self, tls_dir: Option<&Path>, data_dir: &Path) -> Result<Keys, MasterError> {
        // An environment file may define the variable as empty.
        let command = self.encryption_key_command.clone().filter(|command| !command.is_empty());
        let keys = match (&self.encryption_key_file, command, tls_dir) {
            (Some(file), command, _) => {
                if command.is_some() {
                    return Err(MasterError::ConflictingKeySources);
                }
                if is_inside(file, data_dir) {
                    return Err(MasterError::KeyFileInDataDir { path: file.clone() });
                }
                Keys::load(KeySource::File(absolute(file)?)).await?
            }
            (None, Some(command), _) => Keys::load(KeySource::Command(command)).await?,
            (None, None, Some(directory)) => {
                Keys::load_optional(absolute(&directory.join(KEY_FILE))?).await?
            }
            (None, None, None) => Keys::default(),
        };
        Ok(keys)
    }
}

fn absolute(file: &Path) -> Result<PathBuf, MasterError> {
    std::path::absolute(file).map_err(MasterError::KeyFilePath)
}

fn is_inside(file: &Path, directory: &Path) -> bool {
    match (file.canonicalize(), directory.canonicalize()) {
        (Ok(file), Ok(directory)) => file.starts_with(directory),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_flags_choose_one_source_outside_the_data_directory() {
        let here = Path::new(env!("CARGO_MANIFEST_DIR"));
        let load = async |file: Option<&str>, command: Option<&str>| {
            let args = EncryptionArgs {
                encryption_key_file: file.map(|name| here.join(name)),
                encryption_key_command: command.map(str::to_owned),
            };
            args.load(Some(here), here).await.map_err(|error| error.to_string())
        };
        let default = load(None, Some("")).await.unwrap();
        assert_eq!(default.source(), Some(&KeySource::File(here.join(KEY_FILE))));
        assert!(load(Some("k"), Some("true")).await.unwrap_err().contains("remove one"));
        assert!(load(Some("Cargo.toml"), None).await.unwrap_err().contains("inside --data-dir"));
        assert!(load(Some("missing"), None).await.unwrap_err().contains("failed to read"));
    }
}
