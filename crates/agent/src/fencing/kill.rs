//! Kills a pod through its cgroup, without the container runtime.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The processes in a cgroup and below it. One outside our PID namespace is listed as 0.
fn processes(cgroup: &Path) -> Vec<i32> {
    let (mut found, mut dirs) = (Vec::new(), vec![cgroup.to_owned()]);
    while let Some(dir) = dirs.pop() {
        let list = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
        found.extend(list.lines().filter_map(|line| line.parse::<i32>().ok()));
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        dirs.extend(children.map(|entry| entry.path()));
    }
    found
}

pub fn has_processes(cgroup: &Path) -> bool {
    !processes(cgroup).is_empty()
}

/// Sends SIGKILL to every process, and returns whether there was one. Callers repeat this until
/// there is none, which also catches a process that was forked meanwhile.
pub fn all(cgroup: &Path) -> bool {
    let found = processes(cgroup);
    let atomic = || fs::OpenOptions::new().write(true).open(cgroup.join("cgroup.kill"));
    // Only cgroup v2 has that file, since Linux 5.14.
    if !found.is_empty() && atomic().and_then(|mut file| file.write_all(b"1")).is_err() {
        for pid in found.iter().filter(|pid| **pid > 1) {
            // The process may have exited already.
            let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
        }
    }
    !found.is_empty()
}
