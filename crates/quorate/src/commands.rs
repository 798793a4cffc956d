//! The commands of the full binary.

use clap::Subcommand;
use quorate_cli::context::{Context, Running};
use quorate_installer::{LocalCommand, MachineCommand, ManualCommand};

use crate::chaos::Chaos;

/// All commands but the daemons.
#[derive(Subcommand, Debug)]
pub enum Command {
    #[command(flatten)]
    Local(Box<LocalCommand>),
    #[command(flatten)]
    Machine(Box<MachineCommand>),
    #[command(flatten)]
    Manual(Box<ManualCommand>),
    #[command(flatten)]
    Portable(quorate_workstation::Command),
    /// Inject faults: into your application (`drill`), or into a test cluster (`run`)
    Chaos(Chaos),
}

impl Command {
    pub fn run(self, context: &Context) -> Running<'_> {
        match self {
            Self::Local(command) => command.run(context),
            Self::Machine(command) => command.run(context),
            Self::Manual(command) => command.run(context),
            Self::Portable(command) => command.run(context),
            Self::Chaos(command) => Box::pin(async move { command.run(context) }),
        }
    }
}

#[cfg(test)]
#[path = "commands_test.rs"]
mod tests;
