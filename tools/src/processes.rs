//! CPU time and memory of a group of processes, and the version of a program.

use std::path::Path;

use anyhow::{Context as _, Result};
use quorate_testkit::process;

/// Linux's USER_HZ: the ticks of CPU time per second in /proc.
const TICKS: f64 = 100.0;

/// Processes that are measured together. A measurement fails if one of them has exited.
#[derive(Debug)]
pub struct Processes(pub Vec<i32>);

impl Processes {
    /// CPU time so far, in seconds.
    ///
    /// # Errors
    /// When a process is gone.
    pub fn cpu_seconds(&self) -> Result<f64> {
        self.0.iter().map(|pid| cpu_seconds(*pid)).sum()
    }

    /// What they have caused to be written to disks, in MB. The kernel counts whole pages.
    ///
    /// # Errors
    /// When a process is gone.
    pub fn written_mb(&self) -> Result<f64> {
        Ok(self.sum("io", "\nwrite_bytes:")? / 1e6)
    }

    /// Resident memory in MB.
    ///
    /// # Errors
    /// When a process has exited.
    pub fn resident_mb(&self) -> Result<f64> {
        self.memory_mb("VmRSS:")
    }

    /// Resident memory without the program and other mapped files, which the kernel can reclaim.
    ///
    /// # Errors
    /// When a process has exited.
    pub fn anonymous_mb(&self) -> Result<f64> {
        self.memory_mb("RssAnon:")
    }

    fn memory_mb(&self, field: &str) -> Result<f64> {
        Ok(self.sum("status", field)? * 1024.0 / 1e6)
    }

    /// Adds up the number after `field` in a file of each process.
    fn sum(&self, file: &str, field: &str) -> Result<f64> {
        let number = |pid: i32| -> Option<f64> {
            let text = std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
            text.split_once(field)?.1.split_whitespace().next()?.parse().ok()
        };
        self.0.iter().map(|pid| number(*pid).with_context(|| format!("process {pid} exited"))).sum()
    }
}

fn cpu_seconds(pid: i32) -> Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // utime and stime are fields 14 and 15; the name before them may hold spaces.
    let rest = stat.rsplit_once(')').context("failed to parse the process's stat file")?.1;
    let ticks = rest.split_whitespace().skip(11).take(2).map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? / TICKS)
}

/// The first line that `program --version` prints.
pub async fn version(program: &Path) -> Result<String> {
    let output = process::run(program, &["--version"], &[], None).await?.ok()?;
    Ok(output.lines().next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_process_fails_the_measurement_instead_of_lowering_it() {
        let own = std::process::id().cast_signed();
        assert!(Processes(vec![own]).resident_mb().unwrap() > 0.0);
        assert!(Processes(vec![own, i32::MAX]).resident_mb().is_err());
        assert!(Processes(vec![own, i32::MAX]).cpu_seconds().is_err());
    }
}
