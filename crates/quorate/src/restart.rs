//! Restarts this master or agent for `quorate upgrade apply`. systemd starts the new process, so that
//! the new package's unit applies to it. An agent also reboots its machine, for `quorate reboot`.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_objects::restart::{AGENT_UNIT, MASTER_UNIT, PendingAnswer, Process, Request};
use tokio::process::Command;

/// Package managers create it, and a boot removes it.
const REBOOT_REQUIRED: &str = "/var/run/reboot-required";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_OUTPUT_CHARS: usize = 200;

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

pub fn master(request: Request) -> PendingAnswer {
    Box::pin(async move { answer(MASTER_UNIT, request).await.map_err(|e| format!("{e:#}")) })
}

pub fn agent(request: Request) -> PendingAnswer {
    Box::pin(async move { answer(AGENT_UNIT, request).await.map_err(|e| format!("{e:#}")) })
}

async fn answer(unit: &str, request: Request) -> Result<Process> {
    ensure!(
        quorate_host::runs_in_unit(unit),
        "it does not run as the systemd unit {unit}, so it must be restarted by hand; for an \
         upgrade, follow `quorate upgrade plan`"
    );
    let binary = quorate_host::installed_binary();
    let is_replaced = quorate_host::is_binary_replaced()
        .with_context(|| format!("failed to find the binary {}", binary.display()))?;
    let installed = match is_replaced {
        true => output(&binary, &["--version"]).await?,
        false => concat!("quorate ", env!("QUORATE_VERSION")).to_owned(),
    };
    if is_replaced && request == Request::Restart {
        tracing::info!(installed, "restarting for an upgrade");
        restart(unit).await?;
    }
    let (pid, boot_id) = (std::process::id(), quorate_host::boot_id());
    if matches!(&request, Request::Reboot { boot_id: wanted } if *wanted == boot_id) {
        reboot(pid).await?;
    }
    let is_stopping = IS_STOPPING.load(Ordering::Relaxed);
    let needs_reboot = tokio::fs::try_exists(REBOOT_REQUIRED).await.unwrap_or(false);
    Ok(Process { pid, installed, is_replaced, is_stopping, boot_id, needs_reboot })
}

/// systemd does the work, so the agent needs no CAP_SYS_BOOT, and its pods stop gracefully.
async fn reboot(pid: u32) -> Result<()> {
    let systemctl = Path::new("systemctl");
    // A cgroup's name is no proof: a user's unit can have it too.
    let main = output(systemctl, &["show", "--value", "--property=MainPID", AGENT_UNIT]).await?;
    ensure!(main == pid.to_string(), "it is not the main process of the system's {AGENT_UNIT}");
    tracing::info!("rebooting the machine for an operation");
    output(systemctl, &["reboot"]).await?;
    IS_STOPPING.store(true, Ordering::Relaxed);
    Ok(())
}

async fn restart(unit: &str) -> Result<()> {
    if unit == AGENT_UNIT {
        // Exiting would spend half of the node's grace period on RestartSec.
        output(Path::new("systemctl"), &["restart", "--no-block", unit]).await?;
        IS_STOPPING.store(true, Ordering::Relaxed);
    } else if !IS_STOPPING.swap(true, Ordering::Relaxed) {
        // A master may not call systemctl. A second signal would cut its shutdown short.
        kill(Pid::this(), Signal::SIGTERM)?;
    }
    Ok(())
}

async fn output(program: &Path, args: &[&str]) -> Result<String> {
    let failed = || format!("`{} {}` failed", program.display(), args.join(" "));
    let text = |bytes: &[u8]| -> String {
        String::from_utf8_lossy(bytes).trim().chars().take(MAX_OUTPUT_CHARS).collect()
    };
    let mut command = Command::new(program);
    command.args(args).env_remove("NOTIFY_SOCKET").kill_on_drop(true);
    // A soft reboot would keep the kernel and the boot ID.
    command.env("SYSTEMCTL_SKIP_AUTO_SOFT_REBOOT", "1");
    let ended = tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await;
    let ended = ended.with_context(failed)?.with_context(failed)?;
    ensure!(ended.status.success(), "{} ({}) {}", failed(), ended.status, text(&ended.stderr));
    Ok(text(&ended.stdout))
}
