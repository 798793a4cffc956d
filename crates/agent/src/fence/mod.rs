//! The fencing process, `quorate fence`, which enforces the leases whatever happens to the agent or
//! to Docker. It exists only while the node has fenced pods.

mod network;
mod watchdog;

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_assignments as assignments;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::watchdog::{Demand, Watchdog};
use crate::pods::fencing::files::{self, Safeguards};
use crate::pods::fencing::kill;
use crate::pods::fencing::leases::{self, Leases};

const ENFORCE_INTERVAL: Duration = Duration::from_millis(100);
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which the data directory is checked, and the rules are restored if nothing changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The log is emptied when it exceeds this size.
const MAX_LOG_BYTES: u64 = 1 << 20;

/// Options of the fencing process, which the agent passes as flags.
#[derive(Debug, Clone)]
pub struct FenceOptions {
    /// The directory with the leases.
    pub dir: PathBuf,
    pub data_dir: PathBuf,
    /// Name of the nftables table.
    pub table: String,
    pub watchdog: Option<PathBuf>,
}

/// Enforces the leases until no fenced pod is left. `cancel` kills the pods first. Prints one line
/// to standard output when it is ready.
///
/// # Errors
/// If the directory is unusable.
pub async fn run_fence(options: FenceOptions, cancel: CancellationToken) -> io::Result<()> {
    while let Some(lock) = files::try_lock(&options.dir)? {
        // The agent may have exited already.
        let _ = writeln!(io::stdout(), "ready");
        let last = Box::pin(serve(&options, &cancel)).await;
        drop(lock);
        // The agent may have added a pod meanwhile, and taken the lock as proof that it is guarded.
        let now = files::read::<Leases>(&options.dir, files::LEASES);
        if cancel.is_cancelled() || now.is_none_or(|now| now == last) {
            break;
        }
    }
    Ok(())
}

/// Returns the leases for which it was no longer needed.
async fn serve(options: &FenceOptions, cancel: &CancellationToken) -> Leases {
    let dir = options.dir.as_path();
    let leases = watch::Sender::new(files::read::<Leases>(dir, files::LEASES).unwrap_or_default());
    let previous = files::read::<Safeguards>(dir, files::SAFEGUARDS).unwrap_or_default();
    let safeguards = watch::Sender::new(previous);
    let done = CancellationToken::new();
    let work = async {
        let reason = tokio::select! {
            biased;
            reason = enforce(dir, &leases, cancel) => reason,
            reason = expire_network(options, leases.subscribe(), &safeguards) => reason,
            reason = until_abandoned(options, &leases) => reason,
        };
        info!(reason, "stopped enforcing leases");
        done.cancel();
    };
    tokio::join!(drive_watchdog(options, &leases, &safeguards, &done), work);
    let _ = fs::remove_file(dir.join(files::SAFEGUARDS));
    if let Err(error) = network::remove(&options.table).await {
        warn!(%error, "failed to delete nftables table");
    }
    leases.send_replace(Leases::default())
}

/// Keeps the watchdog in step with the leases, and disarms it when they are `done`.
async fn drive_watchdog(
    options: &FenceOptions,
    leases: &watch::Sender<Leases>,
    safeguards: &watch::Sender<Safeguards>,
    done: &CancellationToken,
) {
    let Some(mut watchdog) = options.watchdog.clone().map(Watchdog::new) else { return };
    let was_armed = safeguards.borrow().watchdog_armed;
    // A process that was killed has left the timer running, and only its next owner can stop it.
    let mut demand = if was_armed { Demand::Overdue } else { Demand::Idle };
    loop {
        watchdog.serve(demand).await;
        report(&options.dir, safeguards, |state| {
            state.watchdog_armed = watchdog.is_armed();
            state.watchdog_error.clone_from(&watchdog.error);
        });
        if timeout(KEEPALIVE_INTERVAL, done.cancelled()).await.is_ok() {
            break;
        }
        demand = demand_of(&leases.borrow());
    }
    watchdog.serve(Demand::Idle).await;
}

fn report(dir: &Path, state: &watch::Sender<Safeguards>, change: impl FnOnce(&mut Safeguards)) {
    let mut new = state.borrow().clone();
    change(&mut new);
    if new != *state.borrow() && files::write(dir, files::SAFEGUARDS, &new).is_ok() {
        state.send_replace(new);
    }
}

fn demand_of(leases: &Leases) -> Demand {
    let guarded = leases.pods.values().filter(|lease| lease.deadline.is_some());
    let running: Vec<_> = guarded.filter(|lease| kill::has_live_processes(&lease.cgroup)).collect();
    let now = leases::now();
    if running.is_empty() {
        Demand::Idle
    } else if running.iter().all(|lease| lease.is_valid(now)) {
        Demand::Leased
    } else {
        Demand::Overdue
    }
}

/// Follows the agent's file and kills expired pods. Returns why that is no longer needed.
async fn enforce(
    dir: &Path,
    leases: &watch::Sender<Leases>,
    cancel: &CancellationToken,
) -> &'static str {
    let mut killed = Vec::new();
    loop {
        // Read before the file, so that a stall in between cannot expire a renewed lease.
        let now = if cancel.is_cancelled() { Duration::MAX } else { leases::now() };
        // Without the file, the known leases run out.
        let known = || leases.borrow().clone();
        let current = files::read::<Leases>(dir, files::LEASES).unwrap_or_else(known);
        let before = std::mem::replace(&mut killed, current.enforce(now));
        for uid in killed.iter().filter(|uid| !before.contains(*uid)) {
            warn!(uid, "killed a pod whose lease has expired");
        }
        let is_needed = current.pods.values().any(|lease| lease.cgroup.exists());
        if current != known() {
            leases.send_replace(current);
        }
        if !is_needed {
            return "no fenced pod is left";
        }
        if cancel.is_cancelled() && killed.is_empty() {
            return "the process was told to exit, and has killed the fenced pods";
        }
        sleep(ENFORCE_INTERVAL).await;
    }
}

/// Keeps the nftables rules current. Never returns.
async fn expire_network(
    options: &FenceOptions,
    mut leases: watch::Receiver<Leases>,
    safeguards: &watch::Sender<Safeguards>,
) -> &'static str {
    loop {
        let current = leases.borrow_and_update().clone();
        let error = network::apply(&options.table, &current).await.err();
        let error = error.map(|e| e.to_string().lines().next().unwrap_or_default().to_owned());
        report(&options.dir, safeguards, |state| state.network_error = error);
        let _ = timeout(CHECK_INTERVAL * 2, leases.changed()).await;
    }
}

/// Returns once no agent will ever maintain the leases again, and they need no enforcement.
async fn until_abandoned(options: &FenceOptions, leases: &watch::Sender<Leases>) -> &'static str {
    loop {
        sleep(CHECK_INTERVAL).await;
        let log = options.dir.join(files::LOG);
        if fs::metadata(&log).is_ok_and(|log| log.len() > MAX_LOG_BYTES) {
            let _ = fs::File::create(log);
        }
        let (dir, data_dir) = (options.dir.clone(), options.data_dir.clone());
        // The disk may hang, which must not delay the enforcement.
        let check = move || (is_rolled_back(&dir, &data_dir), data_dir.exists());
        match quorate_host::spawn_blocking(check).await {
            Ok((true, _)) => {
                // After another upgrade, these leases would count as expired.
                let _ = fs::remove_file(options.dir.join(files::LEASES));
                return "an agent without fencing has taken over";
            }
            Ok((_, false)) if demand_of(&leases.borrow()) == Demand::Idle => {
                return "the node is gone";
            }
            _ => {}
        }
    }
}

/// Whether the newest agent does not maintain the leases, and has stored assignments. A leader
/// sends those only after it has recorded the agent's features, so it will replace no pod.
fn is_rolled_back(dir: &Path, data_dir: &Path) -> bool {
    let check = || {
        let modified = |name: &str| fs::metadata(data_dir.join(name)).ok()?.modified().ok();
        let text = fs::read_to_string(data_dir.join("incarnation")).ok()?;
        let newest: u64 = text.trim().parse().ok()?;
        let assigned = modified(assignments::FILE)? > modified("incarnation")?;
        // Read last: an agent with fencing writes this file before it stores any assignments.
        Some(assigned && files::read::<Leases>(dir, files::LEASES)?.incarnation < newest)
    };
    check().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn rollback_counts_once_a_leader_knows_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let write = |name: &str, content: &str, second: u64| {
            fs::write(dir.join(name), content).unwrap();
            let time = UNIX_EPOCH + Duration::from_secs(second);
            fs::File::open(dir.join(name)).unwrap().set_modified(time).unwrap();
        };
        write(files::LEASES, r#"{"incarnation": 1}"#, 1);
        write("incarnation", "1\n", 1);
        write(assignments::FILE, "", 2);
        assert!(!is_rolled_back(dir, dir));
        write("incarnation", "2\n", 3);
        assert!(!is_rolled_back(dir, dir));
        write(assignments::FILE, "", 4);
        assert!(is_rolled_back(dir, dir));
        write(files::LEASES, r#"{"incarnation": 2}"#, 3);
        assert!(!is_rolled_back(dir, dir));
    }
}
