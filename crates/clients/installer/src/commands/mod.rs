//! Subcommand definitions and dispatch. The doc comments on the variants are the `--help` text.

mod certificates;
mod doctor;
mod down;
mod init;
mod join;
mod leave;
mod network_setup;
mod purge;
mod set_address;
mod up;

use clap::Subcommand;
use quorate_cli::context::{Context, Running};
use quorate_cli::error::CliError;

/// Commands for a cluster of background processes.
#[derive(Subcommand, Debug)]
pub enum LocalCommand {
    /// Start a local cluster as background processes
    ///
    /// Starts the masters, the node agents and a local API load balancer on this machine. In the
    /// directory of an existing cluster, it restarts the processes that are not running and keeps
    /// their data.
    Up(Box<up::Up>),
    /// Stop a local cluster and delete it
    ///
    /// Stops the processes that `quorate up` started and removes the cluster's containers and
    /// networks. Also deletes its data, including PVC volumes, unless --keep-data is given.
    Down(down::Down),
}

impl LocalCommand {
    pub fn run(self, context: &Context) -> Running<'_> {
        match self {
            _ if context.globals.context.is_some() => refuse_context(),
            Self::Up(command) => Box::pin(command.run(context)),
            Self::Down(command) => Box::pin(command.run(context)),
        }
    }
}

/// Commands for a machine of a multi-machine cluster.
#[derive(Subcommand, Debug)]
pub enum MachineCommand {
    /// Create a new cluster with this machine as its first master
    ///
    /// Sets up a master (a control-plane replica) and a node agent as systemd services. Add more
    /// machines with `quorate token create` and `quorate join`.
    Init(Box<init::Init>),
    /// Join this machine to an existing cluster
    ///
    /// The join token determines the role: a node, or a master that is also a node. The components
    /// run as systemd services.
    Join(Box<join::Join>),
    /// Remove this machine from its cluster
    ///
    /// Drains and deletes its node, removes its master, stops the services, and deletes its
    /// containers, certificates, settings and data. PVC volumes and backups are kept.
    Leave(leave::Leave),
    /// Change this machine's address
    SetAddress(set_address::SetAddress),
    /// Check this machine and its cluster, and print a remedy for each problem
    Doctor(doctor::Doctor),
}

impl MachineCommand {
    pub fn run(self, context: &Context) -> Running<'_> {
        match self {
            Self::Doctor(command) => Box::pin(command.run(context)),
            _ if context.globals.context.is_some() => refuse_context(),
            Self::Init(command) => Box::pin(command.run(context)),
            Self::Join(command) => Box::pin(command.run(context)),
            Self::Leave(command) => Box::pin(command.run(context)),
            Self::SetAddress(command) => Box::pin(command.run(context)),
        }
    }
}

/// Commands for an installation without `init`, `join` and `leave`.
#[derive(Subcommand, Debug)]
pub enum ManualCommand {
    /// Generate the CA and certificates for a multi-machine cluster
    ///
    /// Creates a CA, client certificates for the administrator and for monitoring, and one
    /// directory per master and node to copy to that machine. Existing certificates are kept, so
    /// the same directory can be used to add machines later.
    Certificates(certificates::Certificates),
    /// Remove a stopped agent's containers, networks and data from this machine
    ///
    /// Afterwards the node can join another cluster, such as one restored from a snapshot. PVC
    /// volumes are kept unless --volumes is given.
    Purge(purge::Purge),
}

impl ManualCommand {
    pub fn run(self, context: &Context) -> Running<'_> {
        match self {
            _ if context.globals.context.is_some() => refuse_context(),
            Self::Certificates(command) => Box::pin(async move { command.run() }),
            Self::Purge(command) => Box::pin(command.run(context)),
        }
    }
}

fn refuse_context() -> Running<'static> {
    Box::pin(std::future::ready(Err(CliError::local(CONTEXT_REFUSED))))
}

/// The error for `--context` on a command that cannot honour it.
pub const CONTEXT_REFUSED: &str =
    "this command acts on this machine, not on a saved cluster; remove --context";
