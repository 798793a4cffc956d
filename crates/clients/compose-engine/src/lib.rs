// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

// Its `eprintln!` escapes control characters, and replaces that of `std`.
#[macro_use]
extern crate quorate_cli;

mod build;
mod claims;
mod config;
mod deployed;
mod docker;
mod down;
mod error;
mod exec;
mod history;
mod lifecycle;
mod logs;
mod ls;
mod nodes;
mod platform;
mod ports;
mod project;
mod ps;
mod pull;
mod releases;
mod rollback;
mod run;
mod shutdown;
mod source;
#[cfg(test)]
mod testing;
mod up;
mod volumes;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use quorate_cli::context::{Context, File, Running};
use quorate_cli::error::Result;
use quorate_release::object::printable;

use project::ProjectArgs;

/// Arguments of `quorate compose`.
#[derive(Args, Debug)]
pub struct Compose {
    #[command(flatten)]
    project: ProjectArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Create or update the services, wait until they are healthy, and print their URLs
    ///
    /// Builds outdated images with the local Docker and pushes them to the cluster, pins each service
    /// to the image that its tag names now, and starts it once its `depends_on` conditions hold.
    /// Deletes the objects that a service no longer needs, but never a volume. The deploy is recorded
    /// as a release, and a failure or Ctrl-C brings back what ran before.
    Up(WithProject<up::Up>),
    /// List the project's releases
    History(WithProject<history::ShowHistory>),
    /// Return all services to an earlier release
    ///
    /// Needs neither that release's files nor Docker. Never changes data, and neither undoes nor
    /// repeats one-off services.
    Rollback(WithProject<rollback::Rollback>),
    /// List the projects of all namespaces, or of the one that -n names
    Ls(ls::Ls),
    /// Delete the services and their releases, keeping their volumes
    Down(WithProject<down::Down>),
    /// List the pods of the services
    Ps(WithProject<ps::Ps>),
    /// Print the logs of the services
    #[command(mut_arg("file", |file| file.short(None)))]
    Logs(WithProject<logs::Logs>),
    /// Run a one-off command with a service's image, environment, volumes and networks
    ///
    /// Starts the service's dependencies if they are not running, and exits with the command's exit
    /// code. The pod gets none of the service's traffic, and an interrupt deletes it.
    #[command(mut_arg("project_name", |name| name.short(None)))]
    Run(WithProject<Box<run::Run>>),
    /// Run a command in a running container of a service
    Exec(WithProject<exec::Exec>),
    /// Replace the pods of the services, without applying changes to the file
    Restart(WithProject<lifecycle::Restart>),
    /// Stop the services, keeping everything but their pods
    Stop(WithProject<lifecycle::Stop>),
    /// Start stopped services, without applying changes to the file
    Start(WithProject<lifecycle::Start>),
    /// Have a node pull the services' images, for the next `up` or `run`
    Pull(WithProject<pull::Pull>),
    /// Build the services' images in the local Docker, for the nodes' architectures if there is a cluster
    Build(WithProject<build::BuildImages>),
    /// Print the manifests that `up` applies; needs no cluster
    ///
    /// The output includes the contents of secrets.
    Config(WithProject<config::Config>),
}

/// A subcommand's own arguments, and the project flags among them.
#[derive(Args, Debug)]
struct WithProject<T: Args> {
    #[command(flatten)]
    command: T,
    #[command(flatten, next_help_heading = "Project options")]
    project: ProjectArgs,
}

impl Compose {
    pub fn run(self, context: &Context) -> Running<'_> {
        Box::pin(self.dispatch(context))
    }

    async fn dispatch(self, context: &Context) -> Result<ExitCode> {
        let project = &self.project();
        project.select_in_hints(context);
        match self.verb {
            Verb::Up(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::History(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Rollback(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Ls(command) => Box::pin(command.run(context, project)).await?,
            Verb::Down(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Ps(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Logs(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Run(verb) => return Box::pin(verb.command.run(context, project)).await,
            Verb::Exec(verb) => return Box::pin(verb.command.run(context, project)).await,
            Verb::Restart(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Stop(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Start(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Pull(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Build(verb) => Box::pin(verb.command.run(context, project)).await?,
            Verb::Config(verb) => verb.command.run(context, project)?,
        }
        Ok(ExitCode::SUCCESS)
    }

    /// The project flags before and after the subcommand.
    fn project(&self) -> ProjectArgs {
        let (Verb::Up(WithProject { project, .. })
        | Verb::History(WithProject { project, .. })
        | Verb::Rollback(WithProject { project, .. })
        | Verb::Down(WithProject { project, .. })
        | Verb::Ps(WithProject { project, .. })
        | Verb::Logs(WithProject { project, .. })
        | Verb::Run(WithProject { project, .. })
        | Verb::Exec(WithProject { project, .. })
        | Verb::Restart(WithProject { project, .. })
        | Verb::Stop(WithProject { project, .. })
        | Verb::Start(WithProject { project, .. })
        | Verb::Pull(WithProject { project, .. })
        | Verb::Build(WithProject { project, .. })
        | Verb::Config(WithProject { project, .. })) = &self.verb
        else {
            return self.project.clone();
        };
        self.project.clone().and(project.clone())
    }
}

/// `apply -f`: like `compose up`, but it reports each object and waits only for dependencies.
pub fn apply_files(context: &Context, files: Vec<File>, dry_run: bool) -> Running<'_> {
    Box::pin(async move {
        let args = ProjectArgs::of_files(files);
        args.select_in_hints(context);
        Box::pin(up::apply(context, &args, dry_run)).await?;
        Ok(ExitCode::SUCCESS)
    })
}

/// `delete -f`: like `compose down`, but it reports each object.
pub fn delete_files(context: &Context, files: Vec<File>, dry_run: bool) -> Running<'_> {
    Box::pin(async move {
        let args = ProjectArgs::of_files(files);
        args.select_in_hints(context);
        Box::pin(down::delete(context, &args, dry_run)).await?;
        Ok(ExitCode::SUCCESS)
    })
}

#[cfg(test)]
#[path = "lib_test.rs"]
mod tests;
