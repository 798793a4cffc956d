//! `quorate master`: the process around [`quorate_master::run`].

use std::io;
use std::os::unix::process::CommandExt as _;

use anyhow::Context as _;
use clap::Args;
use quorate_installer::{FOUNDING_PERMIT, is_installed};
use quorate_master::{End, Installation, Listeners, MasterArgs, MasterOptions, RaftThread};
use quorate_workstation::{logging, shutdown};
use tokio::runtime::Handle;

use crate::listen::{bind, check_insecure};
use crate::stall::Stall;
use crate::systemd;

/// Runs a master in the foreground.
#[derive(Args, Debug)]
pub struct MasterCommand {
    #[command(flatten)]
    pub master: MasterArgs,
    #[command(flatten)]
    pub log: logging::LogArgs,
}

/// Runs until a signal, or until an essential part of the master has failed. The process then exits,
/// and its supervisor restarts it.
///
/// # Errors
/// What failed, in words for an operator.
pub async fn run(args: MasterArgs) -> anyhow::Result<()> {
    let signal = shutdown::on_signal(systemd::stopping)?;
    #[cfg(feature = "fault-injection")]
    crate::fault_injection::from_environment(&args.data_dir)?;
    let raft = RaftThread::start().context("failed to start the Raft thread")?;
    let stall = Stall::start().context("failed to start the stall detector")?;
    stall.watch(&Handle::current(), "main");
    stall.watch(&raft.handle, "raft");
    let (listen, peer_listen) = (args.listen, args.peer_listen);
    check_insecure("--listen", listen, args.insecure)?;
    check_insecure("--peer-listen", peer_listen, args.insecure)?;
    let installation = Installation {
        founding_permit: args.data_dir.join(FOUNDING_PERMIT),
        managed: args.tls_dir.as_deref().is_some_and(|pki| is_installed(pki, &args.cluster_id)),
    };
    let options = MasterOptions::load(args, installation, raft, systemd::ready).await?;
    let options =
        options.with_restart(crate::restart::master).with_commit(env!("QUORATE_BUILD_COMMIT"));
    systemd::status("waiting for free disk space");
    match signal.run_until_cancelled(options.wait_for_disk_space()).await {
        Some(waited) => waited?,
        None => return Ok(()),
    }
    systemd::status("opening the store; a new master waits for the other masters");
    let listeners = Listeners {
        api: bind("--listen", listen)?.into(),
        peer: bind("--peer-listen", peer_listen)?.into(),
    };
    match quorate_master::run(options, listeners, signal).await? {
        End::Cancelled => Ok(()),
        End::Restart => Err(restart()).context("failed to restart"),
    }
}

/// Replaces this process by a new one with the same arguments, except `--rebuild`, which is done.
/// Returns only on failure.
fn restart() -> io::Error {
    // The binary may have been replaced on disk by one that the operator has not started yet.
    let own = std::env::current_exe().ok().filter(|path| path.exists());
    let mut args = std::env::args_os().filter(|arg| arg != "--rebuild");
    let mut command = std::process::Command::new(own.unwrap_or_else(|| "/proc/self/exe".into()));
    command.arg0(args.next().unwrap_or_default()).args(args).exec()
}
