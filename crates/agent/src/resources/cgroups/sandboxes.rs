//! Early release of sandboxes while Docker is stopping or recovering from a crash.
//!
//! Docker then signals all containers at once, and waits for each. A sandbox's stop signal is
//! SIGSTOP, so that it keeps the network up; without help, Docker would wait for its whole timeout.

use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::cgroup::Cgroup;

/// Kills the sandbox of a pod if it has been signalled and is the pod's last process. Blocks.
pub(super) fn release(pod: &Cgroup) {
    let lists = pod.children().into_iter().map(|child| child.dir("memory").join("cgroup.procs"));
    let lists: String = lists.filter_map(|file| fs::read_to_string(file).ok()).collect();
    let [only] = lists.lines().collect::<Vec<_>>()[..] else { return };
    // A process outside our PID namespace is listed as 0.
    let Some(pid) = only.parse().ok().filter(|pid| *pid > 1) else { return };
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    if stat.starts_with(&format!("{pid} (pause) T ")) {
        // It may have ended meanwhile; otherwise Docker kills it later.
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
    fn only_a_signalled_sandbox_that_is_alone_is_killed() {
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
