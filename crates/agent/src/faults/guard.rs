//! The process of one fault, `quorate fault`. It heals the fault at its deadline, on request, when the
//! masters have no quorum, and when it is told to exit.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use tokio::process::Child;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::actions::Action;
use super::confirm::Masters;
use super::error::FaultError;
use super::load::Load;
use super::process::{self, FaultMode, Process, announce};
use super::record::{self, Record};
use crate::pods::fencing::{files, leases};

/// Time for the response to a fault's request to leave the machine.
const RESPONSE_DELAY: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before a load that the kernel has killed starts again.
const RELOAD_DELAY: Duration = Duration::from_secs(1);

/// Runs the fault that `dir` describes. Prints one line to standard output when it has started, or
/// has failed to.
///
/// # Errors
/// If the directory is unusable.
pub async fn run_fault(dir: PathBuf, mode: FaultMode, cancel: CancellationToken) -> io::Result<()> {
    let record = files::read::<Record>(&dir, record::FILE).ok_or(io::ErrorKind::NotFound)?;
    if mode == FaultMode::Load {
        let result = load_of(&record).map_or(Ok(()), |load| load.run(record.deadline));
        return result.inspect_err(|error| announce(Some(&error.to_string())));
    }
    let lock = files::try_lock(&dir)?.ok_or(io::ErrorKind::WouldBlock)?;
    let masters = Masters::new(&record.contact);
    let result = match (mode, &masters) {
        (FaultMode::Inject, Ok(masters)) => {
            Box::pin(hold(&dir, &record, masters, &cancel)).await.map_err(|error| error.to_string())
        }
        (FaultMode::Inject, Err(error)) => Err(error.to_string()),
        _ => {
            announce(None);
            Err(FaultError::Died.to_string())
        }
    };
    let mut failures: Vec<String> = result.err().into_iter().collect();
    for action in record.actions.iter().rev() {
        failures.extend(action.undo().await.err().map(|error| error.to_string()));
    }
    let failure = failures.join("; ");
    match failure.as_str() {
        "" => info!(fault = record.title, "healed fault"),
        error => warn!(fault = record.title, error, "ended fault early"),
    }
    // The record goes first, so that the agent cannot find it without a lock.
    fs::remove_file(dir.join(record::FILE))?;
    let _ = fs::remove_dir_all(&dir);
    drop(lock);
    // The agent reads only the first line, so this matters only if the fault never started.
    announce(Some(&failure));
    if let Ok(masters) = masters {
        masters.report_end(failure).await;
    }
    Ok(())
}

fn load_of(record: &Record) -> Option<&Load> {
    record.actions.iter().find_map(|action| match action {
        Action::Load(load) => Some(load),
        _ => None,
    })
}

/// Injects the fault, and returns when it is to be healed.
async fn hold(
    dir: &Path,
    record: &Record,
    masters: &Masters,
    cancel: &CancellationToken,
) -> Result<(), FaultError> {
    let own = Process::of(std::process::id());
    files::write(dir, record::PROCESS, &own)?;
    // Also proves that the fault could be called off.
    if !masters.is_wanted().await? {
        return Err(FaultError::Stopped);
    }
    if record.delayed {
        announce(None);
        sleep(RESPONSE_DELAY).await;
    }
    info!(fault = record.title, "injecting fault");
    let remaining = || record.deadline.saturating_sub(leases::now());
    for action in &record.actions {
        action.apply(remaining()).await?;
    }
    let load = match load_of(record) {
        Some(load) => Some((load, start_load(dir).await?)),
        None => None,
    };
    announce(None);
    let is_moot = || !record.actions.is_empty() && record.actions.iter().all(Action::is_moot);
    let deadline = async {
        // In short steps, because timers stand still while the machine is suspended.
        while !remaining().is_zero() && !is_moot() {
            sleep(remaining().min(POLL_INTERVAL)).await;
        }
    };
    tokio::select! {
        biased;
        () = deadline => Ok(()),
        () = cancel.cancelled() => Err(FaultError::Terminated),
        result = masters.until_unwanted() => result,
        result = keep_loading(dir, load) => result,
    }
}

async fn start_load(dir: &Path) -> Result<Child, FaultError> {
    process::start(Path::new("/proc/self/exe"), dir, FaultMode::Load).await
}

/// Returns when the load's pod has stopped, or the load cannot go on.
async fn keep_loading(dir: &Path, load: Option<(&Load, Child)>) -> Result<(), FaultError> {
    let Some((load, mut child)) = load else { return std::future::pending().await };
    while load.sandbox.is_alive() {
        sleep(POLL_INTERVAL).await;
        if child.try_wait().is_ok_and(|status| status.is_some()) {
            sleep(RELOAD_DELAY).await;
            match start_load(dir).await {
                Ok(next) => child = next,
                Err(error) if load.sandbox.is_alive() => return Err(error),
                Err(_) => break,
            }
        }
    }
    Ok(())
}
