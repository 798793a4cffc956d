//! Disk checks for the data directory: free space, persistence and fsync latency.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::sys::statvfs::statvfs;
use quorate_cli::output::size::bytes;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::finding::Finding;

/// Below this, a master is close to its reserve and an agent to evicting pods.
const MIN_FREE_BYTES: u64 = 2 << 30;
/// etcd's recommendation for its write-ahead log.
const SLOW_FSYNC: Duration = Duration::from_millis(10);
/// Sampling stops at whichever limit comes first.
const MAX_SAMPLES: usize = 15;
const SAMPLING_TIME: Duration = Duration::from_millis(250);
const DISK_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks the file system that holds, or will hold, `data_dir`. Only a master waits for fsync.
pub async fn check(data_dir: PathBuf, master: bool) -> Vec<Finding> {
    let name = data_dir.display().to_string();
    let checks = spawn_blocking(move || {
        // The master's directory may be a mount of its own.
        let own = data_dir.join(if master { "master" } else { "agent" });
        let dir = own.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
        let mut findings = vec![space(dir)];
        findings.extend(master.then(|| fsync(dir)));
        findings
    });
    timeout(DISK_TIMEOUT, checks).await.ok().and_then(Result::ok).unwrap_or_else(|| {
        let message = format!("the disk of {name} did not respond within {DISK_TIMEOUT:?}");
        vec![Finding::warning("disk", message, "check the disk, and the kernel log")]
    })
}

fn space(dir: &Path) -> Finding {
    const CHECK: &str = "disk";
    let name = dir.display();
    let free = match statvfs(dir) {
        Ok(stats) => stats.blocks_available().saturating_mul(stats.fragment_size()),
        Err(error) => return Finding::skipped(CHECK, format!("cannot examine {name}: {error}")),
    };
    let message = format!("{} free in {name}", bytes(free));
    if statfs(dir).is_ok_and(|stats| stats.filesystem_type() == TMPFS_MAGIC) {
        let message = format!("{name} is in memory (tmpfs), so a reboot loses the data");
        Finding::warning(CHECK, message, "put the data directory on a disk")
    } else if free < MIN_FREE_BYTES {
        Finding::warning(CHECK, format!("only {message}"), "free disk space, or enlarge the disk")
    } else {
        Finding::ok(CHECK, message)
    }
}

fn fsync(dir: &Path) -> Finding {
    const CHECK: &str = "fsync";
    let name = dir.display();
    match median_fsync(dir) {
        Ok(median) if median > SLOW_FSYNC => Finding::warning(
            CHECK,
            format!("fsync takes {median:.1?} in {name}, and every write waits for it"),
            "put the master's data on an SSD that no busy workload shares",
        ),
        Ok(median) => Finding::ok(CHECK, format!("{median:.1?} (median) in {name}")),
        Err(error) => Finding::skipped(CHECK, format!("cannot write to {name}: {error}")),
    }
}

/// Times small appends, like those to the Raft log.
fn median_fsync(dir: &Path) -> io::Result<Duration> {
    let path = dir.join(format!(".quorate-doctor-{}", uuid::Uuid::new_v4()));
    let mut file = OpenOptions::new().write(true).create_new(true).open(&path)?;
    fs::remove_file(&path)?;
    let deadline = Instant::now() + SAMPLING_TIME;
    let mut samples = Vec::new();
    while samples.is_empty() || (samples.len() < MAX_SAMPLES && Instant::now() < deadline) {
        let start = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        samples.push(start.elapsed());
    }
    samples.sort_unstable();
    Ok(samples[samples.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_data_directory_is_measured_in_its_parent_and_not_created() {
        let dir = tempfile::tempdir().unwrap();
        let findings = check(dir.path().join("not/yet"), true).await;
        assert!(findings.iter().any(|finding| finding.check == "fsync"), "{findings:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
