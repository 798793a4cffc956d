//! Changes to a cluster file (`cluster.json`), and the lock on its directory.

use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

use nix::fcntl::{Flock, FlockArg};
use quorate_client::{ClusterFile, v1};
use quorate_fs_util::replace_file;
use serde_json::{Map, Value, json};

use crate::error::{CliError, Result};

/// Name of the file in the cluster's folder.
pub const FILE: &str = ClusterFile::FILE_NAME;

/// Held while a cluster is started or stopped, so that two commands do not mix.
#[derive(Debug)]
pub struct Lock(#[expect(dead_code, reason = "held, not read")] Flock<fs::File>);

/// Locks the folder.
///
/// # Errors
/// When another command holds it.
pub fn lock(dir: &Path) -> Result<Lock> {
    let path = dir.join(".lock");
    let open = fs::OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let file = open.map_err(|error| failed("open", &path, &error))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map(Lock).map_err(|_| {
        let dir = dir.display();
        CliError::local(format!("another `quorate up` or `quorate down` is running in {dir}"))
    })
}

/// Changes something in the file of a cluster's folder, and keeps everything else: somebody may have
/// written it by hand, with the masters' names and URLs only.
///
/// # Errors
/// When it cannot be read or written.
pub fn change(dir: &Path, change: impl FnOnce(&mut Map<String, Value>)) -> Result<()> {
    let path = dir.join(FILE);
    let text = fs::read(&path).map_err(|error| failed("read", &path, &error))?;
    let mut file = serde_json::from_slice(&text)
        .map_err(|e| CliError::local(format!("{} is not a cluster file: {e}", path.display())))?;
    change(&mut file);
    let text = serde_json::to_string_pretty(&file)? + "\n";
    write_atomically(&path, text.as_bytes(), 0o644)
}

/// The cluster has a new master.
pub fn add_master(file: &mut Map<String, Value>, new: &v1::Member) {
    let Some(Value::Array(masters)) = file.get_mut("masters") else { return };
    if !masters.iter().any(|master| master["name"] == new.name.as_str()) {
        masters.push(json!({"name": new.name, "url": new.client_url, "peer_url": new.peer_url}));
    }
}

/// The cluster has removed a master.
pub fn remove_master(file: &mut Map<String, Value>, name: &str) {
    let Some(Value::Array(masters)) = file.get_mut("masters") else { return };
    let Some(at) = masters.iter().position(|master| master["name"] == name) else { return };
    let gone = masters.remove(at);
    // Only what `up` has started has left something here.
    if gone["data_dir"].as_str().is_some_and(|dir| !dir.is_empty())
        && let Value::Array(removed) = file.entry("removed").or_insert_with(|| json!([]))
    {
        removed.push(gone);
    }
}

/// Gives a master's entry in a cluster file the member's URLs.
pub fn set_urls(file: &mut Map<String, Value>, member: &v1::Member) {
    let Some(Value::Array(masters)) = file.get_mut("masters") else { return };
    for master in masters.iter_mut().filter(|master| master["name"] == member.name.as_str()) {
        master["url"] = member.client_url.as_str().into();
        master["peer_url"] = member.peer_url.as_str().into();
    }
}

/// Replaces a file's content in one step.
///
/// # Errors
/// When the disk refuses; the message names the file.
pub fn write_atomically(path: &Path, content: &[u8], mode: u32) -> Result<()> {
    replace_file(path, content, mode).map_err(|error| failed("write", path, &error))
}

/// The first `limit` bytes of a text file.
pub(crate) fn read_up_to(path: &Path, limit: u64) -> io::Result<String> {
    io::read_to_string(fs::File::open(path)?.take(limit))
}

pub(crate) fn failed(verb: &str, path: &Path, error: &io::Error) -> CliError {
    CliError::local(format!("cannot {verb} {}: {error}", path.display()))
}

#[cfg(test)]
#[path = "file_test.rs"]
mod tests;
