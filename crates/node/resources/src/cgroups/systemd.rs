//! Management of systemd slices, for engines with the systemd cgroup driver. Limits are set as unit
//! properties, because systemd overwrites a slice's cgroup files whenever it reloads.

use std::io::{self, Read as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::cgroup::{CPU_PERIOD, Cgroup, Limits};

const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
pub(super) const SLICE: &str = ".slice";

#[derive(Debug, Clone)]
pub(super) struct Systemd {
    /// The `systemctl` executable; tests substitute another.
    pub program: &'static str,
    /// Arguments prepended to every command.
    pub options: Vec<String>,
    /// Where `set-property --runtime` stores its drop-ins.
    pub drop_ins: PathBuf,
}

impl Systemd {
    pub(super) fn system() -> Self {
        Self {
            program: "systemctl",
            options: vec!["--no-ask-password".to_owned()],
            drop_ins: "/run/systemd/system.control".into(),
        }
    }

    pub(super) fn start(&self, slice: &Cgroup) -> io::Result<()> {
        self.run(&["start", slice.name()], &[])
    }

    /// Exempts a slice and its descendants from systemd's shutdown, which would otherwise signal
    /// all their containers as soon as it begins.
    pub(super) fn exempt_from_shutdown(&self, top: &Cgroup) -> io::Result<()> {
        let mut changed = false;
        for dir in self.drop_in_dirs(top) {
            let file = dir.join("10-shutdown.conf");
            if !file.exists() {
                std::fs::create_dir_all(&dir)?;
                std::fs::write(file, "[Unit]\nDefaultDependencies=no\n")?;
                changed = true;
            }
        }
        if changed { self.run(&["daemon-reload"], &[]) } else { Ok(()) }
    }

    /// The drop-in directories of a slice, and of all slices below it.
    fn drop_in_dirs(&self, slice: &Cgroup) -> [PathBuf; 2] {
        let stem = slice.name().trim_end_matches(SLICE);
        ["", "-"].map(|below| self.drop_ins.join(format!("{stem}{below}{SLICE}.d")))
    }

    pub(super) fn set_limits(&self, slice: &Cgroup, limits: Limits) -> io::Result<()> {
        let properties = properties(limits, slice.is_unified());
        self.run(&["set-property", "--runtime", slice.name()], &properties)
    }

    /// Stops the slice and its descendants, except slices that still have processes.
    pub(super) fn remove(&self, slice: &Cgroup) -> io::Result<()> {
        for child in slice.children().iter().filter(|child| child.name().ends_with(SLICE)) {
            self.remove(child)?;
        }
        if slice.has_processes() {
            return Ok(());
        }
        self.run(&["stop", slice.name()], &[])?;
        // Delete the drop-ins directly, because `systemctl revert` would also reload all units.
        self.drop_in_dirs(slice).iter().try_for_each(|dir| match std::fs::remove_dir_all(dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        })
    }

    fn run(&self, command: &[&str], properties: &[String]) -> io::Result<()> {
        let failed = |why: &str| {
            io::Error::other(format!("`systemctl {}` failed: {why}", command.join(" ")))
        };
        let mut child = Command::new(self.program)
            .args(&self.options)
            .args(command)
            .args(properties)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| failed(&error.to_string()))?;
        let deadline = Instant::now() + TIMEOUT;
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break status;
            }
            if Instant::now() >= deadline {
                child.kill()?;
                child.wait()?;
                return Err(failed("timed out"));
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        if status.success() {
            return Ok(());
        }
        let mut message = String::new();
        if let Some(mut stderr) = child.stderr.take() {
            stderr.read_to_string(&mut message)?;
        }
        Err(failed(message.trim()))
    }
}

fn properties(limits: Limits, unified: bool) -> Vec<String> {
    let or_infinity = |limit: Option<i64>| limit.map_or("infinity".to_owned(), |n| n.to_string());
    // systemd stores whole percents. Rounding up keeps the containers' quotas within the pod's.
    let percent = |quota: i64| format!("{}%", (quota * 100 + CPU_PERIOD - 1) / CPU_PERIOD);
    let mut all = if unified {
        vec![
            format!("CPUWeight={}", limits.cpu_weight()),
            format!("MemoryMax={}", or_infinity(limits.memory)),
            format!("MemorySwapMax={}", or_infinity(limits.swap())),
        ]
    } else {
        vec![
            format!("CPUShares={}", limits.cpu_shares),
            format!("MemoryLimit={}", or_infinity(limits.memory)),
            "CPUAccounting=yes".to_owned(),
            "MemoryAccounting=yes".to_owned(),
            "TasksAccounting=yes".to_owned(),
        ]
    };
    all.push(format!("CPUQuota={}", limits.cpu_quota.map(percent).unwrap_or_default()));
    all.push(format!("TasksMax={}", or_infinity(limits.pids)));
    all
}
