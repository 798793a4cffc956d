//! The data of a new Secret or ConfigMap, from literals, files and env files, by kubectl's rules.
//! Messages quote no value, since they may end up in the log of a CI job.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use quorate_objects::names;

use crate::error::{CliError, Result};

/// The most that is read. No master accepts as much, and it names its own limit.
const MAX_BYTES: usize = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Data {
    pub entries: BTreeMap<String, Vec<u8>>,
    /// About input that is taken as kubectl takes it, but was probably meant otherwise.
    pub warnings: Vec<String>,
    bytes: usize,
}

impl Data {
    /// Takes `KEY=VALUE` and `[KEY=]PATH`.
    pub fn read(literals: &[String], files: &[String]) -> Result<Self> {
        let mut data = Self::default();
        for literal in literals {
            let (key, value) = literal.split_once('=').ok_or_else(|| {
                CliError::local("invalid literal source: --from-literal expects key=value")
            })?;
            data.add(key, value.into())?;
        }
        for source in files {
            data.add_path(source)?;
        }
        Ok(data)
    }

    pub fn add(&mut self, key: &str, value: Vec<u8>) -> Result<()> {
        names::config_key(key)
            .map_err(|rule| CliError::local(format!("{key:?} is not a valid key name: {rule}")))?;
        self.bytes += key.len() + value.len();
        if self.bytes > MAX_BYTES {
            return Err(CliError::local(format!("cannot add key {key:?}: the data is too large")));
        }
        if self.entries.insert(key.to_owned(), value).is_some() {
            return Err(CliError::local(format!("cannot add key {key:?}: it already exists")));
        }
        Ok(())
    }

    /// A directory stands for its regular files, without links and subdirectories.
    fn add_path(&mut self, source: &str) -> Result<()> {
        let (key, path) = match source.split_once('=') {
            Some((key, path)) => (Some(key), Path::new(path)),
            None => (None, Path::new(source)),
        };
        if !path.is_dir() {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            return self.add(key.unwrap_or(&name), read_file(path)?);
        }
        if key.is_some() {
            return Err(CliError::local(format!(
                "cannot give a key name for a directory path: {}",
                path.display()
            )));
        }
        let unreadable = |error: io::Error| unreadable(path, &error);
        for entry in fs::read_dir(path).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            if entry.file_type().map_err(unreadable)?.is_file() {
                self.add(&entry.file_name().to_string_lossy(), read_file(&entry.path())?)?;
            }
        }
        Ok(())
    }

    /// Adds lines of `KEY=VALUE`, whose values are literal, and of `KEY`, which names a variable.
    pub fn add_env_file(&mut self, path: &Path) -> Result<()> {
        let bytes = read_file(path)?;
        let text = quorate_yaml::decode(&bytes)
            .map_err(|error| CliError::local(format!("{}: {error}", path.display())))?;
        let before = self.entries.len();
        for (number, line) in (1_usize..).zip(text.lines()) {
            let origin = format!("{}: line {number}", path.display());
            let line = line.strip_suffix('\r').unwrap_or(line).trim_start();
            self.add_env_line(line, &origin)
                .map_err(|error| CliError::local(format!("{origin}: {}", error.message())))?;
        }
        if self.entries.len() == before {
            self.warnings.push(format!("{} has no keys", path.display()));
        }
        Ok(())
    }

    fn add_env_line(&mut self, line: &str, origin: &str) -> Result<()> {
        if line.contains('\r') {
            return Err(CliError::local("stray carriage return; end lines with LF or CRLF"));
        }
        if line.is_empty() || line.starts_with('#') {
            return Ok(());
        }
        let (key, value) = line.split_once('=').map_or((line, None), |(k, v)| (k, Some(v)));
        if names::config_key(key).is_err() || key.starts_with(|c: char| c.is_ascii_digit()) {
            return Err(CliError::local(
                "not a valid key name; write KEY=VALUE without `export` or spaces, where KEY has \
                 letters, digits, '_', '-' or '.', and does not start with a digit",
            ));
        }
        let value = match value {
            Some(value) => {
                if let Some(part) = surprising_part(value) {
                    self.warnings.push(format!("{origin}: the value includes {part}"));
                }
                value.into()
            }
            None => {
                let inherited = std::env::var_os(key);
                if inherited.is_none() {
                    self.warnings.push(format!(
                        "{origin}: no `=`, and no such environment variable; the value is empty"
                    ));
                }
                inherited.unwrap_or_default().into_encoded_bytes()
            }
        };
        self.add(key, value)
    }
}

/// What a shell and Compose would not take as a part of the value.
fn surprising_part(value: &str) -> Option<&'static str> {
    if value.starts_with(['"', '\'']) {
        Some("its quotes")
    } else if value.contains(" #") {
        Some("the `#` and what follows it")
    } else {
        (value.trim() != value).then_some("leading or trailing whitespace")
    }
}

/// Reads a file or a pipe, up to the limit.
pub(super) fn read_file(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| unreadable(path, &error))?;
    if bytes.len() > MAX_BYTES {
        return Err(CliError::local(format!(
            "{} is too large for a Secret or a ConfigMap; put it in a volume or an image",
            path.display()
        )));
    }
    Ok(bytes)
}

fn unreadable(path: &Path, error: &io::Error) -> CliError {
    CliError::local(format!("cannot read {}: {error}", path.display()))
}

#[cfg(test)]
#[path = "data_test.rs"]
mod tests;
