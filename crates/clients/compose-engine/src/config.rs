//! The `compose config` command: prints a project's manifests.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use quorate_cli::context::Context;
use quorate_cli::error::Result;
use quorate_cli::output::print;
use quorate_compose::translate::TranslateOptions;
use serde_json::{Value, json};

use super::deployed::{image_of, namespace_object};
use super::project::{ProjectArgs, print_warnings};

/// Arguments of `quorate compose config`.
#[derive(Args, Debug)]
pub struct Config {
    /// Print only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    selected: Vec<String>,
    /// Output format
    #[arg(long, value_enum, default_value = "yaml", group = "output")]
    format: Format,
    /// Only check the files
    #[arg(long, short, group = "output")]
    quiet: bool,
    /// Print the names of the services
    #[arg(long, group = "output")]
    services: bool,
    /// Print the names of the images
    #[arg(long, group = "output")]
    images: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Yaml,
    Json,
}

impl Config {
    pub fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let project = args.load(&self.selected)?;
        let mut application = args.translate(context, &project, &TranslateOptions::default())?;
        print_warnings(&application.warnings);
        application.workloads.retain(|workload| project.selected.contains(&workload.service));
        let workloads = &application.workloads;
        if self.quiet {
            return Ok(());
        }
        if self.services {
            return workloads.iter().try_for_each(|workload| print::line(&workload.service));
        }
        if self.images {
            let images: BTreeSet<&str> = workloads.iter().map(image_of).collect();
            return images.into_iter().try_for_each(print::line);
        }
        if workloads.iter().any(|workload| !workload.dependencies.is_empty()) {
            eprintln!(
                "note: manifests cannot express depends_on, so applying them starts all services \
                 at once; `quorate compose up` starts them in order"
            );
        }
        // A namespace that -n names may hold other things, which `delete -f` must not take along.
        let own_namespace = context.globals.namespace.is_none();
        let namespace = own_namespace.then(|| namespace_object(&application.namespace));
        let objects: Vec<&Value> = namespace.iter().chain(application.objects()).collect();
        match self.format {
            Format::Json => {
                let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
                print::data(&print::to_json(&list)?)
            }
            Format::Yaml => {
                let documents =
                    objects.into_iter().map(print::to_yaml).collect::<Result<Vec<_>>>()?;
                print::data(&documents.join("---\n"))
            }
        }
    }
}
