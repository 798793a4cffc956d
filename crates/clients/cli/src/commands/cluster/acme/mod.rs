//! The `acme` command: edits the ConfigMap with the ACME settings, on which the leader acts.

mod report;

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use quorate_client::{Client, Code, DeleteOptions, PatchOptions, PatchType, WriteOptions};
use quorate_objects::acme::{self, Account, NAMESPACE, SETTINGS, Settings};
use quorate_objects::k8s_openapi::api::core::v1::ConfigMap;
use quorate_objects::kinds;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::context::Context;
use crate::error::{CliError, Result, unless_absent};
use crate::local::file::read_up_to;
use crate::output::{JsonFormat, print};

const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_CA_FILE_BYTES: u64 = 512 * 1024;
const MAX_KEY_FILE_BYTES: u64 = 4096;

/// The subcommands of `quorate acme`.
#[derive(Subcommand, Debug)]
pub enum Acme {
    /// Register with a CA, and obtain certificates for Ingresses annotated quorate.dev/acme=true
    ///
    /// Replaces all earlier settings. With another directory, every certificate is ordered again.
    Enable(Enable),
    /// Show the account, and the state of the certificates in all namespaces or in --namespace
    Status {
        /// Output format
        #[arg(long, short)]
        output: Option<JsonFormat>,
    },
    /// Verify the account, and order failed certificates again without waiting for their backoff
    Retry,
    /// Stop ordering and renewing certificates; their Secrets and the account's key are kept
    Disable,
}

#[derive(Args, Debug)]
pub struct Enable {
    /// URL of the CA's ACME directory
    #[arg(long, value_name = "URL", value_parser = parse_directory)]
    directory: String,
    /// Contact address of the account
    #[arg(long, value_parser = parse_email)]
    email: Option<String>,
    /// Verify the directory's server with these PEM certificates, not the masters' trust store
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Key ID for external account binding, which some CAs require
    #[arg(long, value_name = "ID", requires = "eab_key_file", value_parser = NonEmptyStringValueParser::new())]
    eab_key_id: Option<String>,
    /// File with the HMAC key for external account binding, in base64url
    #[arg(long, value_name = "FILE", requires = "eab_key_id")]
    eab_key_file: Option<PathBuf>,
    /// Agree to the CA's terms of service (required)
    #[arg(long)]
    accept_terms: bool,
}

fn parse_directory(text: &str) -> Result<String, String> {
    match text.parse::<hyper::Uri>() {
        Ok(uri) if text.starts_with("https://") && uri.host().is_some() => Ok(text.to_owned()),
        _ => Err("must be an https:// URL".to_owned()),
    }
}

fn parse_email(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|c| c.is_ascii_graphic() && !",:?".contains(c));
    match text.split_once('@') {
        Some((user, domain)) if is_plain && !user.is_empty() && !domain.is_empty() => {
            Ok(text.to_owned())
        }
        _ => Err("must be one address, such as ops@example.com".to_owned()),
    }
}

impl Acme {
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Enable(enable) => Box::pin(enable.run(context)).await,
            Self::Status { output } => Box::pin(report::show(context, output.is_some())).await,
            Self::Retry => Box::pin(retry(&context.client()?)).await,
            Self::Disable => Box::pin(disable(&context.client()?)).await,
        }
    }
}

impl Enable {
    async fn run(self, context: &Context) -> Result<()> {
        if !self.accept_terms {
            return Err(CliError::local(format!(
                "read the CA's terms of service, which {} names as `termsOfService`, and agree to \
                 them with --accept-terms",
                self.directory
            )));
        }
        let ca_bundle = self.ca_file.as_deref().map(read_ca_file).transpose()?;
        let key = self.eab_key_file.as_deref().map(read_key_file).transpose()?;
        let client = context.supported_client().await?;
        Box::pin(replace_binding(&client, &self.directory, self.eab_key_id.zip(key))).await?;
        let data = json!({
            acme::DIRECTORY_KEY: self.directory,
            acme::EMAIL_KEY: self.email.unwrap_or_default(),
            acme::CA_BUNDLE_KEY: ca_bundle.unwrap_or_default(),
            acme::TERMS_KEY: "true",
            acme::NONCE_KEY: nonce(),
        });
        if !patch(&client, &data).await? {
            let metadata = json!({"namespace": NAMESPACE, "name": SETTINGS});
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
            Box::pin(client.create(&map, &WriteOptions::default())).await?;
        }
        let account = await_account(&client).await?;
        print::line(&format!("ACME is enabled, with the account {account}"))
    }
}

fn nonce() -> String {
    uuid::Uuid::new_v4().to_string()
}

fn read_ca_file(path: &Path) -> Result<String> {
    let invalid = |why: String| CliError::local(format!("--ca-file {}: {why}", path.display()));
    let text = read_up_to(path, MAX_CA_FILE_BYTES + 1).map_err(|e| invalid(e.to_string()))?;
    if text.len() as u64 > MAX_CA_FILE_BYTES || !quorate_pki::is_certificate_chain(text.as_bytes())
    {
        let limit = MAX_CA_FILE_BYTES / 1024;
        return Err(invalid(format!("must hold only PEM certificates, up to {limit} KiB")));
    }
    Ok(text)
}

fn read_key_file(path: &Path) -> Result<Vec<u8>> {
    let invalid = |why: &str| CliError::local(format!("--eab-key-file {}: {why}", path.display()));
    let text = read_up_to(path, MAX_KEY_FILE_BYTES + 1).map_err(|e| invalid(&e.to_string()))?;
    let key = URL_SAFE_NO_PAD.decode(text.trim().trim_end_matches('=')).ok();
    key.filter(|key| !key.is_empty() && text.len() as u64 <= MAX_KEY_FILE_BYTES)
        .ok_or_else(|| invalid("must hold only the HMAC key from the CA, in base64url"))
}

/// Stores the ID and the key of an external account, or removes them.
async fn replace_binding(
    client: &Client,
    directory: &str,
    binding: Option<(String, Vec<u8>)>,
) -> Result<()> {
    let options = DeleteOptions::default();
    let deleted = Box::pin(client.delete(&kinds::SECRET, NAMESPACE, acme::BINDING, &options)).await;
    // Without a binding, the command needs no access to Secrets.
    if let Err(error) = deleted
        && !error.is_not_found()
        && (binding.is_some() || error.code != Code::PermissionDenied)
    {
        return Err(error.into());
    }
    let Some((id, key)) = binding else { return Ok(()) };
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"namespace": NAMESPACE, "name": acme::BINDING},
        "stringData": {"directory": directory, "keyId": id},
        "data": {"key": STANDARD.encode(key)},
    });
    Box::pin(client.create(&secret, &WriteOptions::default())).await?;
    Ok(())
}

/// Changes keys of the settings. Returns false if ACME is disabled.
async fn patch(client: &Client, data: &Value) -> Result<bool> {
    let (patch, options) = (json!({"data": data}), PatchOptions::default());
    let patched =
        client.patch(&kinds::CONFIG_MAP, NAMESPACE, SETTINGS, PatchType::Merge, &patch, &options);
    Ok(unless_absent(Box::pin(patched).await)?.is_some())
}

/// Waits until the leader has registered with the current settings. Returns the account's URL.
async fn await_account(client: &Client) -> Result<String> {
    let deadline = Instant::now() + REGISTRATION_TIMEOUT;
    loop {
        let map = Box::pin(client.get_as::<ConfigMap>(NAMESPACE, SETTINGS)).await?;
        let (settings, account) = (Settings::of(&map).map_err(CliError::local)?, Account::of(&map));
        if account.is_ready(&settings) {
            return Ok(account.url);
        }
        if let Some(failure) = account.failure(&settings) {
            return Err(CliError::local(format!(
                "{}\nThe leader keeps trying. Correct the settings with `quorate acme enable`, or \
                 run `quorate acme disable`.",
                failure.replace("caBundle", "--ca-file")
            )));
        }
        if Instant::now() >= deadline {
            return Err(CliError::local(format!(
                "the leader has not registered an account within {REGISTRATION_TIMEOUT:?}; see \
                 `quorate acme status`"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn retry(client: &Client) -> Result<()> {
    if !patch(client, &json!({acme::NONCE_KEY: nonce()})).await? {
        return Err(CliError::local(acme::DISABLED));
    }
    await_account(client).await?;
    print::line("Failed certificates are being ordered again; see `quorate acme status`")
}

async fn disable(client: &Client) -> Result<()> {
    let options = DeleteOptions::default();
    unless_absent(
        Box::pin(client.delete(&kinds::CONFIG_MAP, NAMESPACE, SETTINGS, &options)).await,
    )?;
    print::line("ACME is disabled. Certificates stay in their Secrets until they expire.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_flags_are_refused() {
        for text in ["", "ca.test/dir", "http://ca.test/dir", "https://", "https://a b"] {
            assert!(parse_directory(text).is_err(), "{text}");
        }
        for text in ["", "ops", "@a.test", "a@b.test,c@d.test", "mailto:a@b.test"] {
            assert!(parse_email(text).is_err(), "{text}");
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), rcgen::KeyPair::generate().unwrap().serialize_pem()).unwrap();
        assert!(read_ca_file(file.path()).unwrap_err().message().contains("only PEM certificates"));
        assert!(read_key_file(file.path()).unwrap_err().message().contains("base64url"));
        std::fs::write(file.path(), "_w==\n").unwrap();
        assert_eq!(read_key_file(file.path()).unwrap(), [0xff]);
    }
}
