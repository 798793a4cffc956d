//! A campaign's run, in a process of its own.

use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::getppid;

use crate::report::Report;
use crate::{Common, DEFAULT_TIMEOUT_SECONDS, ranges};

/// The command line of a run, with all faults or `only` these.
pub(super) fn arguments(seed: u64, only: Option<&[usize]>, common: &Common) -> Vec<String> {
    let mut arguments = vec!["run".to_owned(), seed.to_string()];
    arguments.extend(common.defect.iter().map(|defect| format!("--defect={defect}")));
    arguments.extend(common.damage_only.then(|| "--damage-only".to_owned()));
    arguments.extend(common.zones.then(|| "--zones".to_owned()));
    if common.timeout != DEFAULT_TIMEOUT_SECONDS {
        arguments.push(format!("--timeout={}", common.timeout));
    }
    if let Some(only) = only {
        arguments.push("--only".to_owned());
        arguments.extend((!only.is_empty()).then(|| ranges::format(only)));
    }
    arguments
}

pub(super) fn run(arguments: Vec<String>, seed: u64, common: &Common) -> Result<Report> {
    // Not the program's path: a build may replace that file during a campaign.
    let output = Command::new("/proc/self/exe")
        .arg0(env!("CARGO_PKG_NAME"))
        .args(arguments)
        .arg(format!("--campaign-pid={}", std::process::id()))
        .args(["--json", "--scratch"])
        .arg(&common.scratch)
        .stdin(Stdio::null())
        .output()
        .context("failed to start a run")?;
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        if output.status.signal() == Some(Signal::SIGALRM as i32) {
            return Report::timed_out(seed, common.timeout);
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        Report::incomplete(seed, format!("{}: {}", output.status, errors.trim()))
    }))
}

/// Has this run killed when the thread that started it ends. That thread waits for the run, so it ends
/// earlier only if the campaign dies.
pub fn die_with(campaign_pid: i32) -> Result<()> {
    set_pdeathsig(Signal::SIGKILL)?;
    ensure!(getppid().as_raw() == campaign_pid, "the campaign has ended");
    Ok(())
}
