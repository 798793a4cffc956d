//! The `apply` command: creates objects from manifests or has the master merge the manifests into
//! them, or deploys a Compose project.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use quorate_client::Client;
use serde_json::Value;

use crate::commands::kubectl::create::WriteFlags;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::json;
use crate::manifests::{self, Input};

/// Arguments of `quorate apply`.
#[derive(Args, Debug)]
pub struct Apply {
    /// Manifest files or directories, Compose files, or - for standard input
    #[arg(long, short, value_name = "FILE", required = true)]
    filename: Vec<PathBuf>,
    /// Process directories recursively
    #[arg(long, short = 'R')]
    recursive: bool,
    #[command(flatten)]
    write: WriteFlags,
}

impl Apply {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let dry_run = self.write.is_dry_run();
        match manifests::read(&self.filename, self.recursive)? {
            Input::Manifests(found) => {
                let apply = async |client: &Client, value: Value| self.apply(client, &value).await;
                found.write_each(context, dry_run, apply).await
            }
            Input::Compose(_) if self.write.output.is_some() => Err(CliError::local(
                "--output cannot be used with a Compose file; `quorate compose config` prints its \
                 objects",
            )),
            Input::Compose(files) => (context.hooks.apply_compose)(context, files, dry_run).await,
        }
    }

    async fn apply(&self, client: &Client, value: &Value) -> Result<()> {
        if json::name(value).is_empty() {
            return Err(CliError::local("metadata.name: Required value: apply needs a name"));
        }
        let (object, change) = if self.write.client_only() {
            client.preview_apply(value).await?
        } else {
            let applied = client.apply(value, &self.write.options()).await?;
            (applied.object.value, applied.change)
        };
        self.write.print_result(&object, &change.to_string())
    }
}
