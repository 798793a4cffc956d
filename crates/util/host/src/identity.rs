//! What tells machines, boots and files apart. A simulation must not depend on the real values.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;

use crate::simulator;

/// The kernel's boot ID, which changes at every boot.
#[must_use]
pub fn boot_id() -> String {
    match simulator() {
        Some(simulator) => simulator.boot_id(),
        None => system_file("/proc/sys/kernel/random/boot_id"),
    }
}

/// Whether this process is in the cgroup of this systemd unit.
#[cfg(target_os = "linux")]
#[must_use]
pub fn runs_in_unit(unit: &str) -> bool {
    system_file("/proc/self/cgroup").lines().any(|line| line.rsplit('/').next() == Some(unit))
}

/// The trimmed text of a file that describes the machine; empty if it cannot be read, or in a simulation.
#[must_use]
pub fn system_file(path: &str) -> String {
    if simulator().is_some() {
        return String::new();
    }
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

/// The device and inode of a file, which differ in a copy of it. Simulated machines copy no files.
///
/// # Errors
/// If the file's metadata cannot be read.
pub fn file_id(file: &File) -> io::Result<String> {
    let metadata = file.metadata()?;
    Ok(match simulator() {
        Some(_) => "0:0".to_owned(),
        None => format!("{}:{}", metadata.dev(), metadata.ino()),
    })
}
