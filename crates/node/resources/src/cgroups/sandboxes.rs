//! Early release of sandboxes while Docker is stopping or recovering from a crash.
//!
//! In both cases Docker signals all containers at once and waits for each to exit. A sandbox's stop
//! signal is SIGSTOP, which keeps the pod's network up, so Docker would wait out its full timeout
//! unless the agent kills the sandbox.

use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::cgroup::Cgroup;

/// Kills a pod's sandbox if it has received SIGSTOP and is the pod's last process. Does blocking
/// I/O.
pub(super) fn release(pod: &Cgroup) {
    let lists = pod.children().into_iter().map(|child| child.dir("memory").join("cgroup.procs"));
    let lists: String = lists.filter_map(|file| fs::read_to_string(file).ok()).collect();
    let [only] = lists.lines().collect::<Vec<_>>()[..] else { return };
    // A process outside our PID namespace is listed as 0.
    let Some(pid) = only.parse().ok().filter(|pid| *pid > 1) else { return };
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    if stat.starts_with(&format!("{pid} (pause) T ")) {
        // Errors are ignored: either the process has already exited, or Docker kills it later.
        let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use nix::sys::wait::{WaitPidFlag, waitpid};

    use super::super::cgroup::Mount;
    use super::*;

    #[test]
    fn kills_only_stopped_sandbox_in_empty_pod() {
        let dir = tempfile::tempdir().unwrap();
        let pause = dir.path().join("pause");
        std::os::unix::fs::symlink("/bin/sleep", &pause).unwrap();
        let pod = Cgroup::new(Mount::at(dir.path()), "/pod");
        let list = |container: &str, pids: String| {
            let dir = pod.child(container).dir("memory");
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("cgroup.procs"), pids).unwrap();
        };
        // The first fatal signal decides the exit status.
        let signal_after_release = |stopped: bool, others: &str| {
            let mut sandbox = Command::new(&pause).arg("600").spawn().unwrap();
            let pid = Pid::from_raw(sandbox.id().try_into().unwrap());
            if stopped {
                kill(pid, Signal::SIGSTOP).unwrap();
                waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
            }
            list("sandbox", format!("{pid}\n"));
            list("app", others.to_owned());
            release(&pod);
            [Signal::SIGTERM, Signal::SIGCONT].iter().for_each(|one| kill(pid, *one).unwrap());
            Signal::try_from(sandbox.wait().unwrap().signal().unwrap()).unwrap()
        };
        assert_eq!(signal_after_release(false, ""), Signal::SIGTERM);
        assert_eq!(signal_after_release(true, "0\n"), Signal::SIGTERM);
        assert_eq!(signal_after_release(true, ""), Signal::SIGKILL);
    }
}
