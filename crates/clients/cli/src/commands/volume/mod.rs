//! The `volume` command: backs up, restores and moves the data of PVCs.

mod accept_loss;
mod backup;
mod claim_name;
mod configure;
mod list;
mod prune;
mod relocate;
mod request;
mod restore;
mod schedule;

use std::process::ExitCode;

use clap::{Args, Subcommand};

pub use self::relocate::{claims_on, move_all};
use crate::context::Context;
use crate::error::Result;

/// Arguments of `quorate volume`.
#[derive(Args, Debug)]
pub struct Volume {
    #[command(subcommand)]
    command: VolumeCommand,
}

#[derive(Subcommand, Debug)]
enum VolumeCommand {
    /// Set or show the cluster's destination for volume backups
    ///
    /// For S3, the AWS_* variables of this command are stored with it, in a Secret in kube-system.
    Configure(configure::Configure),
    /// Print the cluster's backup password, or that of a PVC's restic repository
    Password(configure::Password),
    /// Set the backup schedule and retention of a PVC, or of all PVCs in the namespace
    Schedule(schedule::Schedule),
    /// Back up a PVC now, and wait for the result
    Backup(backup::Backup),
    /// List PVCs with the state of their backups, or the backups of one PVC
    List(list::List),
    /// Restore a PVC from a backup, onto any node
    ///
    /// The backup is restored into a new volume. The PVC is then bound to that, and its pods are
    /// replaced. The previous volume is kept as a Released PV. A PVC that does not exist is created.
    Restore(restore::Restore),
    /// List and remove earlier series of backups, and the volumes that restores have replaced
    Prune(prune::Prune),
    /// Let pods start on a PVC whose data is missing or stale
    ///
    /// They get what its node has, or an empty volume. Nothing is deleted, and a later loss holds
    /// them back again.
    AcceptLoss(accept_loss::AcceptLoss),
    /// Move local PVCs and their pods to another node
    ///
    /// The data is copied while the pods run. They are then stopped for a last, verified copy, and
    /// start on the new node. Both nodes need rsync. The leader runs the move; Ctrl-C cancels it.
    Move(relocate::Move),
}

impl Volume {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        match self.command {
            VolumeCommand::Configure(command) => Box::pin(command.run(context)).await?,
            VolumeCommand::Password(command) => Box::pin(command.run(context)).await?,
            VolumeCommand::Schedule(command) => Box::pin(command.run(context)).await?,
            VolumeCommand::Backup(command) => Box::pin(command.run(context)).await?,
            VolumeCommand::List(command) => Box::pin(command.run(context)).await?,
            VolumeCommand::Restore(command) => Box::pin(command.run(context)).await?,
            VolumeCommand::Prune(command) => Box::pin(command.run(context)).await?,
            VolumeCommand::AcceptLoss(command) => Box::pin(command.run(context)).await?,
            VolumeCommand::Move(command) => Box::pin(command.run(context)).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
