//! `volume configure` and `volume password`: the Secret with the destination of volume backups.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_client::{Client, WriteOptions};
use quorate_objects::Typed as _;
use quorate_objects::k8s_openapi::ByteString;
use quorate_objects::k8s_openapi::api::core::v1::Secret;
use quorate_objects::volume_backup::{Destination, READ_ONLY, SECRET};

use super::claim_name::parse_claim;
use crate::context::Context;
use crate::error::{CliError, Result, unless_absent};
use crate::local::file::read_up_to;
use crate::output::print;
use crate::s3;

const MAX_PASSWORD_BYTES: u64 = 1024;
const NOT_CONFIGURED: &str =
    "volume backups have no destination; run `quorate volume configure URL`";

#[derive(Args, Debug)]
pub struct Configure {
    /// s3://BUCKET/PREFIX, or a directory that exists on every node
    url: Option<String>,
    /// Use the password in this file, to read existing backups [default: a random one]
    #[arg(long, value_name = "FILE", requires = "url")]
    password_file: Option<PathBuf>,
    /// Only restore from the destination, and never write to it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    read_only: Option<bool>,
}

#[derive(Args, Debug)]
pub struct Password {
    /// Name of the PVC, which need not exist
    #[arg(value_name = "PVC", value_parser = parse_claim)]
    claim: Option<String>,
}

async fn stored(client: &Client) -> Result<Option<Secret>> {
    unless_absent(Box::pin(client.get_as(SECRET.0, SECRET.1)).await)
}

impl Configure {
    pub async fn run(self, context: &Context) -> Result<()> {
        let password = self.password_file.as_deref().map(read_password).transpose()?;
        let client = context.client()?;
        let found = stored(&client).await?;
        let is_new = found.is_none();
        if is_new && self.url.is_none() {
            return Err(CliError::local(NOT_CONFIGURED));
        }
        let mut secret = found.unwrap_or_default();
        let previous = Destination::of(&secret).ok().map(|destination| destination.url);
        if let Some(url) = &self.url {
            set_destination(&mut secret, url, password, |name| std::env::var(name).ok())?;
        }
        if let Some(read_only) = self.read_only {
            let annotations = secret.metadata.annotations.get_or_insert_default();
            annotations.insert(READ_ONLY.to_owned(), read_only.to_string());
        }
        let destination = Destination::of(&secret).map_err(CliError::local)?;
        let (value, options) = (secret.to_value()?, WriteOptions::default());
        if is_new {
            Box::pin(client.create(&value, &options)).await?;
        } else if self.url.is_some() || self.read_only.is_some() {
            Box::pin(client.update(&value, &options)).await?;
        }
        if let Some(previous) = previous.filter(|url| *url != destination.url) {
            eprintln!("Warning: earlier backups stay in {previous}, and are no longer listed.");
        }
        describe(&destination, self.url.is_some())
    }
}

fn describe(destination: &Destination, is_changed: bool) -> Result<()> {
    let url = &destination.url;
    print::line(&if destination.read_only {
        format!("Volumes are restored from {url}, and not backed up: it is read-only")
    } else {
        format!("Volumes are backed up to {url}")
    })?;
    if url.starts_with('/') {
        eprintln!(
            "Warning: each node writes to its own {url}. Unless that is an NFS or SMB mount, the \
             backups are lost with the node, and can be restored only on it."
        );
    }
    if is_changed {
        eprintln!(
            "The backups cannot be read without the password. Keep the output of `quorate volume \
             password` off these machines, and run `quorate backup now`, so that a cluster backup \
             has it too. Test the destination with `quorate volume backup PVC`."
        );
    }
    Ok(())
}

/// Replaces everything but the password, without which the existing backups would be unreadable.
fn set_destination(
    secret: &mut Secret,
    url: &str,
    password: Option<String>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<()> {
    let bytes = |text: String| ByteString(text.into_bytes());
    secret.metadata.namespace = Some(SECRET.0.to_owned());
    secret.metadata.name = Some(SECRET.1.to_owned());
    let data = secret.data.get_or_insert_default();
    let password = match (data.remove(Destination::PASSWORD_KEY), password.map(bytes)) {
        (Some(old), Some(new)) if old != new => {
            return Err(CliError::local(format!(
                "the cluster has another password, which its backups need; to replace it, save the \
                 output of `quorate volume password`, and delete the Secret {}/{}",
                SECRET.0, SECRET.1
            )));
        }
        (old, new) => old.or(new).unwrap_or_else(|| bytes(random_password())),
    };
    data.clear();
    data.insert(Destination::PASSWORD_KEY.to_owned(), password);
    data.insert(Destination::URL_KEY.to_owned(), bytes(url.to_owned()));
    if url.starts_with("s3://") {
        for key in Destination::S3_KEYS {
            let value = s3::variable(key, &variable);
            data.extend(value.map(|value| (key.to_owned(), bytes(value))));
        }
    }
    Ok(())
}

/// 244 random bits.
fn random_password() -> String {
    format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple())
}

fn read_password(path: &Path) -> Result<String> {
    let invalid =
        |why: String| CliError::local(format!("--password-file {}: {why}", path.display()));
    let text = read_up_to(path, MAX_PASSWORD_BYTES + 1).map_err(|e| invalid(e.to_string()))?;
    if text.len() as u64 > MAX_PASSWORD_BYTES {
        return Err(invalid(format!("must be at most {MAX_PASSWORD_BYTES} bytes")));
    }
    // An editor may have added a byte order mark or white space.
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

impl Password {
    pub async fn run(self, context: &Context) -> Result<()> {
        let secret = stored(&context.client()?).await?;
        let secret = secret.ok_or_else(|| CliError::local(NOT_CONFIGURED))?;
        let destination = Destination::of(&secret).map_err(CliError::local)?;
        let Some(claim) = &self.claim else { return print::line(&destination.password) };
        let repository = destination.repository(context.namespace(), claim);
        let repository = repository.map_err(CliError::local)?;
        eprintln!("Repository: {}", repository.location());
        print::line(&repository.password)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_survives_a_new_destination() {
        let variable = |name: &str| name.contains("ACCESS_KEY").then(|| "key".to_owned());
        let mut secret = Secret::default();
        set_destination(&mut secret, "s3://bucket/prefix", None, variable).unwrap();
        let first = Destination::of(&secret).unwrap();
        set_destination(&mut secret, "/backups", None, variable).unwrap();
        let second = Destination::of(&secret).unwrap();
        assert_eq!((second.url.as_str(), &second.password), ("/backups", &first.password));
        assert_eq!(secret.data.as_ref().unwrap().len(), 2, "the S3 key is gone");
        let other = Some("another long password".to_owned());
        assert!(set_destination(&mut secret, "/backups", other, variable).is_err());
    }
}
