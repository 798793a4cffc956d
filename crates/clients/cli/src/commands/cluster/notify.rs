//! The `notify` command: edits the Secret with the receivers, and never prints a URL.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use quorate_client::{Client, WriteOptions};
use quorate_health::receivers::{self, Format, InvalidReceiver, MAX_RECEIVERS, Receiver, SECRET};
use quorate_objects::k8s_openapi::ByteString;
use quorate_objects::k8s_openapi::api::core::v1::Secret;
use quorate_objects::{duration, names};

use crate::context::Context;
use crate::error::{CliError, Result, unless_absent};
use crate::local::file::read_up_to;
use crate::output::{print, table};

/// More than any valid URL.
const MAX_FILE_BYTES: u64 = 8192;
const NO_RECEIVERS: &str = "there are no receivers; add one with `quorate notify add`";

/// The subcommands of `quorate notify`.
#[derive(Subcommand, Debug)]
pub enum Notify {
    /// Add a receiver, or replace the one with this name
    Add(Add),
    /// List the receivers, without their URLs
    List,
    /// Remove a receiver
    Remove {
        /// Name of the receiver
        name: String,
    },
    /// Have a master send a test; exits with 1 if a receiver does not accept it
    Test {
        /// Name of the receiver; by default, all
        name: Option<String>,
    },
}

#[derive(Args, Debug)]
pub struct Add {
    /// Name of the receiver
    name: String,
    /// URL to post to
    #[arg(long, required_unless_present = "url_file", conflicts_with = "url_file")]
    url: Option<String>,
    /// Read the URL from this file, which keeps it out of the shell's history
    #[arg(long, value_name = "FILE")]
    url_file: Option<PathBuf>,
    /// What to send
    #[arg(long, default_value = "json")]
    format: FormatArg,
    /// How long a finding must last before it is sent; for a heartbeat, the interval
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = duration::parse)]
    after: Duration,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FormatArg {
    /// The findings as JSON
    Json,
    /// Text for the incoming webhook of a Slack-compatible chat
    Slack,
    /// Text for an ntfy topic
    Ntfy,
    /// A periodic request, as long as the cluster has a quorum
    Heartbeat,
}

impl Notify {
    pub async fn run(self, context: &Context) -> Result<()> {
        match self {
            Self::Add(add) => Box::pin(add.run(context)).await,
            Self::List => Box::pin(list(&context.client()?)).await,
            Self::Remove { name } => Box::pin(remove(&context.client()?, &name)).await,
            Self::Test { name } => Box::pin(test(&context.client()?, name.as_deref())).await,
        }
    }
}

impl Add {
    async fn run(self, context: &Context) -> Result<()> {
        let (name, receiver) = (&self.name, self.receiver()?);
        let client = context.supported_client().await?;
        let mut secret = load(&client).await?;
        let data = secret.data.get_or_insert_default();
        let earlier = data.insert(name.clone(), ByteString(serde_json::to_vec(&receiver)?));
        if data.len() > MAX_RECEIVERS {
            return Err(invalid(InvalidReceiver::TooMany));
        }
        save(&client, &secret).await?;
        let done = if earlier.is_some() { "replaced" } else { "added" };
        print::line(&format!("receiver {name} {done}; try it with `quorate notify test {name}`"))
    }

    fn receiver(&self) -> Result<Receiver> {
        if names::dns1123_label(&self.name).is_err() {
            return Err(CliError::local(
                "NAME must be up to 63 lower-case letters, digits and hyphens, such as team-chat",
            ));
        }
        let url = match &self.url_file {
            Some(path) => read_url(path)?,
            None => self.url.clone().unwrap_or_default(),
        };
        let format = match self.format {
            FormatArg::Json => Format::Json,
            FormatArg::Slack => Format::Slack,
            FormatArg::Ntfy => Format::Ntfy,
            FormatArg::Heartbeat => Format::Heartbeat,
        };
        let after_seconds = match u32::try_from(self.after.as_secs()) {
            Ok(seconds) if self.after.subsec_nanos() == 0 => seconds,
            _ => return Err(invalid(InvalidReceiver::After)),
        };
        let receiver = Receiver { url, format, after_seconds };
        receiver.validate().map_err(invalid)?;
        Ok(receiver)
    }
}

fn invalid(error: InvalidReceiver) -> CliError {
    CliError::local(error.to_string())
}

fn unknown() -> CliError {
    CliError::local("no receiver has this name; `quorate notify list` shows them")
}

fn read_url(path: &Path) -> Result<String> {
    // The error omits the path, which may be a URL that was given to the wrong flag.
    let text = read_up_to(path, MAX_FILE_BYTES)
        .map_err(|error| CliError::local(format!("cannot read --url-file: {error}")))?;
    Ok(text.trim().to_owned())
}

async fn load(client: &Client) -> Result<Secret> {
    let (namespace, name) = SECRET;
    let mut secret: Secret =
        unless_absent(Box::pin(client.get_as(namespace, name)).await)?.unwrap_or_default();
    secret.metadata.namespace = Some(namespace.to_owned());
    secret.metadata.name = Some(name.to_owned());
    Ok(secret)
}

/// Fails if somebody else has changed the Secret since it was loaded.
async fn save(client: &Client, secret: &Secret) -> Result<()> {
    let (value, options) = (serde_json::to_value(secret)?, WriteOptions::default());
    if secret.metadata.uid.is_some() {
        Box::pin(client.update(&value, &options)).await?;
    } else {
        Box::pin(client.create(&value, &options)).await?;
    }
    Ok(())
}

async fn list(client: &Client) -> Result<()> {
    let receivers = receivers::read(&load(client).await?);
    if receivers.is_empty() {
        return print::line(NO_RECEIVERS);
    }
    let mut rows = vec![["NAME", "AFTER", "FORMAT"].map(str::to_owned).to_vec()];
    for (name, receiver) in receivers {
        rows.push(match receiver {
            Ok(Receiver { format, after_seconds, .. }) => {
                vec![name, format!("{after_seconds}s"), format!("{format:?}").to_lowercase()]
            }
            Err(error) => vec![name, "<none>".to_owned(), format!("invalid: {error}")],
        });
    }
    print::text(&table::render(&rows))
}

async fn remove(client: &Client, name: &str) -> Result<()> {
    let mut secret = load(client).await?;
    secret.data.get_or_insert_default().remove(name).ok_or_else(unknown)?;
    save(client, &secret).await?;
    print::line(&format!("receiver {name} removed"))
}

async fn test(client: &Client, name: Option<&str>) -> Result<()> {
    let tested = Box::pin(client.test_receivers(name.unwrap_or_default())).await?.receivers;
    if tested.is_empty() {
        return Err(if name.is_some() { unknown() } else { CliError::local(NO_RECEIVERS) });
    }
    let mut failures = Vec::new();
    for receiver in tested {
        if receiver.error.is_empty() {
            print::line(&format!("receiver {} accepted the test", receiver.name))?;
        } else {
            failures.push(format!("receiver {}: {}", receiver.name, receiver.error));
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(CliError::local(failures.join("\n"))) }
}
