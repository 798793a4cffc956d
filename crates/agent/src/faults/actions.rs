//! The actions that a fault consists of, and how each is undone. Undoing one that never happened, or
//! has been undone, does no harm.

use std::collections::BTreeSet;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use super::error::FaultError;
use super::firewall::Firewall;
use super::load::Load;
use super::master::Restart;
use super::process::Process;
use crate::pods::fencing::kill;

/// Limit on the passes that catch processes which were forked meanwhile.
const MAX_PASSES: usize = 20;

#[derive(Debug, Serialize, Deserialize)]
pub enum Action {
    /// Sends SIGKILL to the processes in the directory of a container's cgroup.
    KillContainer(PathBuf),
    /// Sends them SIGSTOP. Unlike the freezer of cgroup v1, that leaves them killable.
    PauseContainer(PathBuf),
    Pause(Process),
    /// Sends SIGKILL to a master, which systemd restarts unless `restart` says how.
    KillMaster {
        process: Process,
        restart: Option<Restart>,
    },
    Firewall(Firewall),
    /// Needs a process of its own, which the guard starts.
    Load(Load),
}

impl Action {
    /// Checks what can be checked without a change.
    pub async fn check(&self) -> Result<(), FaultError> {
        match self {
            Self::Firewall(firewall) => firewall.check().await,
            _ => Ok(()),
        }
    }

    /// Whether the pod or container that it affects has stopped.
    pub fn is_moot(&self) -> bool {
        match self {
            Self::PauseContainer(cgroup) => !cgroup.exists(),
            Self::Firewall(firewall) => firewall.sandbox.is_some_and(|it| !it.is_alive()),
            Self::Load(load) => !load.sandbox.is_alive(),
            Self::KillContainer(_) | Self::Pause(_) | Self::KillMaster { .. } => false,
        }
    }

    pub async fn apply(&self, limit: std::time::Duration) -> Result<(), FaultError> {
        match self {
            Self::KillContainer(cgroup) => drop(kill::all(cgroup)),
            Self::PauseContainer(cgroup) => signal_all(cgroup, Signal::SIGSTOP),
            Self::Pause(process) => process.signal(Signal::SIGSTOP),
            Self::KillMaster { process, .. } => process.signal(Signal::SIGKILL),
            Self::Firewall(firewall) => firewall.apply(limit).await?,
            Self::Load(_) => {}
        }
        Ok(())
    }

    pub async fn undo(&self) -> Result<(), FaultError> {
        match self {
            Self::PauseContainer(cgroup) => signal_all(cgroup, Signal::SIGCONT),
            Self::Pause(process) => process.signal(Signal::SIGCONT),
            Self::KillMaster { restart: Some(restart), .. } => restart.run().await?,
            Self::Firewall(firewall) => firewall.remove().await?,
            Self::Load(load) => load.remove().await,
            Self::KillContainer(_) | Self::KillMaster { .. } => {}
        }
        Ok(())
    }
}

fn signal_all(cgroup: &std::path::Path, signal: Signal) {
    let mut done = BTreeSet::new();
    for _ in 0..MAX_PASSES {
        let before = done.len();
        for pid in kill::processes(cgroup).into_iter().filter(|pid| done.insert(*pid)) {
            u32::try_from(pid).ok().and_then(Process::of).inspect(|process| process.signal(signal));
        }
        if done.len() == before {
            break;
        }
    }
}
