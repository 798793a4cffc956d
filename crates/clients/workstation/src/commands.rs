//! The commands of both binaries.

use clap::Subcommand;
use quorate_cli::commands::{AdminCommand, HealthCommand, WorkloadCommand};
use quorate_cli::context::{Context, Hooks, Running};
use quorate_compose_engine::Compose;

use crate::setup::Setup;

/// Commands that run on any workstation.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Create, extend or upgrade a cluster over SSH
    ///
    /// Checks all machines, installs Docker and Quorate, runs `init` and `join`, and saves
    /// credentials and the encryption key here. Run it again to continue, to add machines, or to
    /// upgrade to a newer release.
    Setup(Box<Setup>),
    #[command(flatten)]
    Health(Box<HealthCommand>),
    #[command(flatten)]
    Admin(Box<AdminCommand>),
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
            Self::Setup(command) => {
                // Each machine takes several descriptors. The default limit is enough for dozens.
                let _ = crate::rlimit::raise_limit();
                command.run(context)
            }
            Self::Health(command) => command.run(context),
            Self::Admin(command) => command.run(context),
            Self::Compose(command) => command.run(context),
            Self::Workload(command) => command.run(context),
        }
    }
}

/// The portable hooks. The full binary adds the others.
pub fn hooks() -> Hooks {
    Hooks {
        apply_compose: quorate_compose_engine::apply_files,
        delete_compose: quorate_compose_engine::delete_files,
        ..Hooks::default()
    }
}
