//! Processes: signalling one without mistaking a reused PID for it, and starting `quorate fault`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::error::FaultError;

const START_TIMEOUT: Duration = Duration::from_secs(8);
const READY: &str = "ready";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pub pid: u32,
    /// In clock ticks since the boot.
    started: u64,
}

impl Process {
    /// `None` if it has exited.
    pub fn of(pid: u32) -> Option<Self> {
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        // The program chooses its name, which precedes these fields in parentheses.
        let stat = String::from_utf8_lossy(&stat);
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        let is_zombie = fields.next()? == "Z";
        (!is_zombie).then_some(Self { pid, started: fields.nth(18)?.parse().ok()? })
    }

    pub fn is_alive(self) -> bool {
        Self::of(self.pid) == Some(self)
    }

    pub fn signal(self, signal: Signal) {
        if let Some(pid) = i32::try_from(self.pid).ok().filter(|pid| *pid > 1 && self.is_alive()) {
            // It may have exited just now.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Whether an entry of `/proc/PID`, such as `ns/net` or `exe`, leads to the same file as ours.
    pub fn shares(self, entry: &str) -> bool {
        let file =
            |dir: String| fs::metadata(Path::new(&dir).join(entry)).map(|it| (it.dev(), it.ino()));
        let own = file("/proc/self".to_owned()).ok();
        own.is_some() && own == file(format!("/proc/{}", self.pid)).ok()
    }
}

/// What a `quorate fault` process does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultMode {
    /// Injects the fault, and heals it at its deadline.
    Inject,
    /// Heals a fault whose process has died.
    Heal,
    /// Uses CPU, memory or disk inside a pod, until its standard input closes.
    Load,
}

/// Starts `quorate fault`, and waits for its [`announce`].
pub async fn start(program: &Path, dir: &Path, mode: FaultMode) -> Result<Child, FaultError> {
    let mut command = Command::new(program);
    command.arg0("quorate").args(["fault", "--dir"]).arg(dir);
    match mode {
        FaultMode::Inject => command.stdin(Stdio::null()),
        FaultMode::Heal => command.arg("--heal").stdin(Stdio::null()),
        FaultMode::Load => command.arg("--load").stdin(Stdio::piped()).kill_on_drop(true),
    };
    // Tokio reaps the process if it exits before this one.
    let child = command.current_dir("/").env_remove("NOTIFY_SOCKET").stdout(Stdio::piped()).spawn();
    let mut child = child.map_err(|source| FaultError::Spawn { source })?;
    let mut lines = BufReader::new(child.stdout.take().ok_or(FaultError::NoPipe)?).lines();
    match tokio::time::timeout(START_TIMEOUT, lines.next_line()).await {
        Ok(Ok(Some(line))) if line == READY => Ok(child),
        Ok(Ok(Some(error))) => Err(FaultError::Reported(error)),
        _ => Err(FaultError::NotStarted),
    }
}

/// Tells the parent that this process has started, or why not.
pub fn announce(error: Option<&str>) {
    use std::io::Write as _;
    // The parent may have exited already.
    let _ = writeln!(std::io::stdout(), "{}", error.unwrap_or(READY).replace('\n', " "));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_pid_gets_no_signal() {
        let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        let process = Process::of(child.id()).unwrap();
        let earlier = Process { started: process.started - 1, ..process };
        earlier.signal(Signal::SIGKILL);
        process.signal(Signal::SIGTERM);
        let status = child.wait().unwrap();
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(15));
        assert!(!process.is_alive());
    }
}
