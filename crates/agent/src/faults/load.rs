//! CPU, memory and disk pressure. A process causes it from a cgroup below the pod's, so the pod's
//! limits and weight bound it, and its image needs no tool. Nothing of it outlasts that process.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_resources::{Cgroup, storage};
use serde::{Deserialize, Serialize};

use super::process::{Process, announce};
use crate::pods::fencing::{kill, leases};

/// Name of the cgroup, below the pod's.
const CGROUP: &str = "quorate-fault";
const CHUNK_BYTES: usize = 1 << 20;
/// Bytes written between two syncs.
const SYNC_BYTES: u64 = 8 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often the removal of the cgroup is tried, while the kernel frees the process's memory.
const REMOVE_ATTEMPTS: usize = 50;
/// The default eviction threshold is a tenth of the disk, but at most this.
const MAX_RESERVE_BYTES: u64 = 2 << 30;

#[derive(Debug, Serialize, Deserialize)]
pub struct Load {
    /// The path of the pod's cgroup.
    pub pod: String,
    pub sandbox: Process,
    pub resource: Resource,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Resource {
    Cpu {
        threads: u32,
    },
    /// Fills the pod's memory up to this working set.
    Memory {
        bytes: u64,
    },
    /// Keeps rewriting a file in a container's directory.
    Disk {
        container: Process,
        path: PathBuf,
        bytes: u64,
    },
}

impl Load {
    /// Becomes the load, and returns only on an error. The process exits at the deadline, and when its
    /// parent does.
    pub fn run(&self, deadline: Duration) -> io::Result<()> {
        std::thread::Builder::new().spawn(|| {
            let _ = io::stdin().read(&mut [0]);
            std::process::exit(0);
        })?;
        std::thread::Builder::new().spawn(move || {
            std::thread::sleep(deadline.saturating_sub(leases::now()));
            std::process::exit(0);
        })?;
        // The agent's score would make the kernel kill other pods instead of this process.
        fs::write("/proc/self/oom_score_adj", "1000")?;
        let pod = Cgroup::at(&self.pod);
        pod.enter_child(CGROUP)?;
        match &self.resource {
            Resource::Cpu { threads } => spin(*threads),
            Resource::Memory { bytes } => fill_memory(&pod, *bytes),
            Resource::Disk { container, path, bytes } => fill_disk(*container, path, *bytes),
        }
    }

    pub async fn remove(&self) {
        let cgroup = Cgroup::at(&self.pod).child(CGROUP);
        for _ in 0..REMOVE_ATTEMPTS {
            kill::all(&cgroup.dir("memory"));
            cgroup.remove();
            if !cgroup.exists() {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn spin(threads: u32) -> io::Result<()> {
    fn forever() -> ! {
        loop {
            std::hint::black_box(());
        }
    }
    for _ in 1..threads {
        std::thread::Builder::new().spawn(|| forever())?;
    }
    announce(None);
    forever()
}

fn fill_memory(pod: &Cgroup, bytes: u64) -> io::Result<()> {
    pod.usage()?;
    announce(None);
    let mut held = Vec::new();
    loop {
        // What is held bounds it too, in case the machine swaps it out.
        let used = pod.usage()?.working_set_bytes.max((held.len() * CHUNK_BYTES) as u64);
        if used + 2 * CHUNK_BYTES as u64 <= bytes {
            held.push(std::hint::black_box(vec![1_u8; CHUNK_BYTES]));
        } else {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// How much may be written to a file system that other pods may share.
fn allowance(disk: storage::Filesystem) -> u64 {
    disk.available.saturating_sub((disk.capacity / 10).min(MAX_RESERVE_BYTES)) / 2
}

fn fill_disk(container: Process, path: &Path, bytes: u64) -> io::Result<()> {
    std::env::set_current_dir(format!("/proc/{}/root", container.pid))?;
    if !container.is_alive() {
        return Err(io::Error::other("the container has stopped"));
    }
    // The container's symlinks must not lead to the machine's files.
    std::os::unix::fs::chroot(".")?;
    let in_path = |error: io::Error| io::Error::other(format!("path: {}: {error}", path.display()));
    let most = allowance(storage::filesystem(path).map_err(in_path)?);
    if bytes > most {
        let most = most >> 20;
        return Err(io::Error::other(format!(
            "size: at most {most}Mi, half of what is free there"
        )));
    }
    let name = path.join(format!(".quorate-fault-{:x}", rand::random::<u64>()));
    let file = File::create_new(&name).map_err(in_path)?;
    fs::remove_file(&name)?;
    announce(None);
    // Random, so that no file system compresses it.
    let mut chunk = vec![0; CHUNK_BYTES];
    rand::fill(chunk.as_mut_slice());
    loop {
        for offset in (0..bytes).step_by(CHUNK_BYTES) {
            let length = usize::try_from(bytes - offset).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            file.write_all_at(&chunk[..length], offset)?;
            if offset % SYNC_BYTES == 0 {
                file.sync_data()?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_keeps_its_eviction_threshold_and_half_of_the_rest() {
        let of = |capacity: u64, available: u64| {
            let (capacity, available) = (capacity << 30, available << 30);
            allowance(storage::Filesystem { capacity, available, ..Default::default() }) >> 20
        };
        assert_eq!((of(100, 50), of(10, 5), of(100, 1)), (24 << 10, 2 << 10, 0));
    }
}
