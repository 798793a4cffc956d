//! The `AWS_*` variables with which this machine's master reaches S3, and their file, `secrets.env`.

use std::path::Path;

use quorate_cli::error::{CliError, Result};
use quorate_cli::s3::{S3Variables, environment, select};

use super::{Machine, Settings};
use crate::files::create_dir;

/// The master's environment file for credentials, next to `machine.env`.
pub const SECRETS_FILE: &str = "secrets.env";
const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";

fn has(variables: &[(String, String)], wanted: &str) -> bool {
    variables.iter().any(|(name, _)| name == wanted)
}

/// The variables in the file, if they include an access key.
fn stored(path: &Path) -> Result<Option<S3Variables>> {
    let Some(file) = Settings::load_file(path)? else { return Ok(None) };
    let all = file.variables().into_iter().map(|(name, value)| (name.to_owned(), value));
    Ok(Some(select(all)).filter(|variables| has(variables, ACCESS_KEY)))
}

/// Adds `variables` to the file, unless it has an access key. Returns whether it wrote them.
fn store(path: &Path, variables: &[(String, String)]) -> Result<bool> {
    if !has(variables, ACCESS_KEY) || stored(path)?.is_some() {
        return Ok(false);
    }
    let mut file = Settings::load_file(path)?.unwrap_or_else(|| Settings::parse(""));
    for (name, value) in variables {
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !is_name || !name.starts_with("AWS_") || value.contains(['\n', '\r']) {
            return Err(CliError::local(format!(
                "cannot store the variable {name:?}: write {} yourself, and repeat this command",
                path.display()
            )));
        }
        file.set(name, value);
    }
    file.save_file(path, 0o600).map(|()| true)
}

impl Machine {
    /// The variables of `secrets.env`, which the master will use, or else those of this process.
    pub fn s3_variables(&self) -> Result<S3Variables> {
        Ok(stored(&self.config.join(SECRETS_FILE))?.unwrap_or_else(environment))
    }

    /// Gives the master these variables, unless `secrets.env` has an access key of its own.
    pub fn install_s3_variables(&self, variables: &[(String, String)]) -> Result<()> {
        if variables.is_empty() {
            return Ok(());
        }
        if !self.start {
            eprintln!("The master uploads backups: start it with the AWS_* variables for S3.");
            return Ok(());
        }
        create_dir(&self.config)?;
        let path = self.config.join(SECRETS_FILE);
        if store(&path, variables)? {
            eprintln!("The master's S3 credentials are in {}.", path.display());
            if has(variables, SESSION_TOKEN) {
                eprintln!("warning: uploads will fail once the {SESSION_TOKEN} there expires");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "s3_test.rs"]
mod tests;
