//! Kills a pod through its cgroup, without the container runtime.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The kernel's flag of a thread that will never return to its program.
const PF_EXITING: u32 = 4;

/// The processes in a cgroup and below it. One outside our PID namespace is listed as 0.
pub fn processes(cgroup: &Path) -> Vec<i32> {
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

/// Whether a process may still write. One that is exiting cannot, although it stays in its cgroup
/// while the kernel frees its memory, which takes seconds for a large database.
pub fn has_live_processes(cgroup: &Path) -> bool {
    processes(cgroup).into_iter().any(|pid| {
        let mut threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        pid == 0 || threads.any(|thread| is_live(&thread.path()))
    })
}

fn is_live(thread: &Path) -> bool {
    let Ok(stat) = fs::read(thread.join("stat")) else { return false };
    // The program chooses its name, which precedes these fields in parentheses.
    let stat = String::from_utf8_lossy(&stat);
    let flags = stat.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(6));
    flags.and_then(|text| text.parse::<u32>().ok()).is_none_or(|flags| flags & PF_EXITING == 0)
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
        quorate_resources::freezer::thaw_killed(cgroup);
    }
    !found.is_empty()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::time::Duration;

    use super::*;

    #[test]
    fn exiting_process_is_not_live() {
        let cgroup = tempfile::tempdir().unwrap();
        let mut process = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        fs::write(cgroup.path().join("cgroup.procs"), process.id().to_string()).unwrap();
        let was_live = has_live_processes(cgroup.path());
        all(cgroup.path());
        // It stays in /proc until it is reaped.
        let stat = format!("/proc/{}/stat", process.id());
        while !fs::read_to_string(&stat).unwrap().contains(") Z ") {
            std::thread::sleep(Duration::from_millis(10));
        }
        let is_live = has_live_processes(cgroup.path());
        process.wait().unwrap();
        assert!(was_live && !is_live);
    }
}
