//! The commands of the CLI, the installer and the Compose engine, in the order of `--help`.

use clap::Subcommand;
use quorate_cli::commands::{AdminCommand, HealthCommand, WorkloadCommand};
use quorate_cli::context::{Context, Running};
use quorate_compose_engine::Compose;
use quorate_installer::{LocalCommand, MachineCommand, ManualCommand};

/// All commands but the daemons.
#[derive(Subcommand, Debug)]
pub enum Command {
    #[command(flatten)]
    Local(Box<LocalCommand>),
    #[command(flatten)]
    Health(Box<HealthCommand>),
    #[command(flatten)]
    Machine(Box<MachineCommand>),
    #[command(flatten)]
    Admin(Box<AdminCommand>),
    #[command(flatten)]
    Manual(Box<ManualCommand>),
    /// Deploy and manage Docker Compose applications
    ///
    /// As in Docker Compose, the flags that select the project come before the subcommand:
    /// `quorate compose -f app.yaml logs -f`.
    Compose(Box<Compose>),
    #[command(flatten)]
    Workload(Box<WorkloadCommand>),
}

impl Command {
    pub fn run(self, context: &Context) -> Running<'_> {
        match self {
            Self::Local(command) => command.run(context),
            Self::Health(command) => command.run(context),
            Self::Machine(command) => command.run(context),
            Self::Admin(command) => command.run(context),
            Self::Manual(command) => command.run(context),
            Self::Compose(command) => command.run(context),
            Self::Workload(command) => command.run(context),
        }
    }
}

#[cfg(test)]
#[path = "commands_test.rs"]
mod tests;
