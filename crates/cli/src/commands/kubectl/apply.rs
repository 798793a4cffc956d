//! The `apply` command: creates objects from manifests, or updates them with a client-side
//! three-way merge.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use quorate_client::{Client, PatchOptions, PatchType};

use crate::commands::kubectl::create::{WriteFlags, report};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::manifests::Item;
use crate::{json, manifests, merge};

/// How many times an apply is tried when it conflicts with concurrent writes.
const MAX_ATTEMPTS: usize = 5;

/// Arguments of `quorate apply`.
#[derive(Args, Debug)]
pub struct Apply {
    /// Manifest files or directories, or - for standard input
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
        let namespace = context.globals.namespace.as_deref();
        let found = manifests::read(&self.filename, self.recursive, namespace)?;
        let client = context.client()?;
        let mut failed = !found.problems.is_empty();
        for problem in &found.problems {
            eprintln!("{problem}");
        }
        for item in &found.items {
            if let Err(error) = apply(&client, item, &self.write).await {
                failed = true;
                report(&item.origin, error)?;
            }
        }
        Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }
}

async fn apply(client: &Client, item: &Item, write: &WriteFlags) -> Result<()> {
    let (kind, value) = (item.kind, &item.value);
    let (namespace, name) = (json::namespace(value), json::name(value));
    if name.is_empty() {
        return Err(CliError::local("metadata.name: Required value: apply needs a name"));
    }
    for _ in 0..MAX_ATTEMPTS {
        let current = match client.get(kind, namespace, name).await {
            Ok(object) => object,
            Err(error) if error.is_not_found() => {
                match write.create(client, merge::annotated(value)).await {
                    // Somebody was faster: then it is there to be patched.
                    Err(error) if error.is("AlreadyExists") => continue,
                    result => return result,
                }
            }
            Err(error) => return Err(error.into()),
        };
        let Some(patch) = merge::three_way(&current.value, value) else {
            return write.print_result(&current.value, "unchanged");
        };
        if write.client_only() {
            let mut value = current.value;
            merge::apply(&mut value, &patch);
            return write.print_result(&value, "configured");
        }
        // The lists in the patch were made from what was read, so it must still be that.
        let options = PatchOptions {
            dry_run: write.dry_run == "server",
            revision: current.revision,
            ..PatchOptions::default()
        };
        match client.patch(kind, namespace, name, PatchType::Merge, &patch, &options).await {
            Err(error) if error.is_conflict() => {}
            Err(error) => return Err(error.into()),
            Ok(object) if object.revision == current.revision && !options.dry_run => {
                return write.print_result(&object.value, "unchanged");
            }
            Ok(object) => return write.print_result(&object.value, "configured"),
        }
    }
    Err(CliError::local(format!(
        "{} {name:?} is being modified concurrently: gave up after {MAX_ATTEMPTS} conflicts",
        kind.resource()
    )))
}
