//! Background process with a log file, killed when dropped.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};

/// Number of lines in [`Daemon::log_tail`].
const LOG_TAIL: usize = 10;

#[derive(Debug)]
pub struct Daemon {
    child: Child,
    log: PathBuf,
}

impl Daemon {
    /// Starts `program` with an empty environment, so that it picks up no settings or addresses of
    /// the user's own clusters.
    pub fn start(program: &Path, args: &[impl AsRef<OsStr>], log: PathBuf) -> Result<Self> {
        let output =
            File::create(&log).with_context(|| format!("failed to create {}", log.display()))?;
        let child = Command::new(program)
            .args(args)
            .env_clear()
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .with_context(|| format!("failed to start {}", program.display()))?;
        Ok(Self { child, log })
    }

    /// The process id. It is not reused before this value is dropped.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.child.id().cast_signed()
    }

    /// The end of the log, for error messages.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = &lines[lines.len().saturating_sub(LOG_TAIL)..];
        format!("--- end of {}\n{}\n", self.log.display(), tail.join("\n"))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // A process that has exited already needs neither.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
