//! Files through which the agent and the fencing process communicate. They are in the agent's memory
//! directory, so they do not depend on a disk, and no lease survives a reboot.
//!
//! The process is not replaced by an upgrade, so fields may only be added.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Name of the directory.
pub const DIR: &str = "fencing";
/// The [`Leases`](super::leases::Leases), written by the agent.
pub const LEASES: &str = "leases.json";
/// The [`Safeguards`], written by the fencing process.
pub const SAFEGUARDS: &str = "safeguards.json";
/// Standard error of the fencing process.
pub const LOG: &str = "log";
/// Locked by the running fencing process.
const LOCK: &str = "lock";

/// The state of the safeguards that do not depend on the fencing process being scheduled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, serde::Deserialize)]
#[serde(default)]
pub struct Safeguards {
    pub watchdog_armed: bool,
    pub watchdog_error: Option<String>,
    pub network_error: Option<String>,
}

/// The content of a file, unless it is missing or damaged.
pub fn read<T: DeserializeOwned>(dir: &Path, name: &str) -> Option<T> {
    serde_json::from_slice(&fs::read(dir.join(name)).ok()?).ok()
}

/// Replaces a file atomically.
pub fn write(dir: &Path, name: &str, value: &impl Serialize) -> io::Result<()> {
    let path = dir.join(name);
    let temporary = path.with_extension("new");
    fs::write(&temporary, serde_json::to_vec(value)?)?;
    fs::rename(temporary, path)
}

/// Takes the lock of the fencing process; `None` if it is held.
pub fn try_lock(dir: &Path) -> io::Result<Option<File>> {
    let file = File::create(dir.join(LOCK))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}
