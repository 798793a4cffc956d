//! Resource limits of a simulated host: a small disk, and a cgroup with a memory limit.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use super::cleanup::{self, CGROUP_ROOT};
use super::tool;

/// The size of a host.
#[derive(Debug, Clone, Copy)]
pub struct HostLimits {
    /// Size of the file system that its Docker daemon and its agent share.
    pub disk_bytes: u64,
    /// Memory limit of the cgroup that its pods run in.
    pub memory_bytes: u64,
}

/// The directory of a host's images. On a host with limits, its disk is mounted there.
pub(super) fn disk(name: &str) -> PathBuf {
    cleanup::dir(name).join("disk")
}

fn is_unified() -> bool {
    Path::new(CGROUP_ROOT).join("cgroup.controllers").exists()
}

/// The cgroup of a host's containers, in the hierarchy that has the memory controller.
pub(super) fn cgroup(name: &str) -> PathBuf {
    Path::new(CGROUP_ROOT).join(if is_unified() { "" } else { "memory" }).join(name)
}

impl HostLimits {
    pub(super) async fn apply(self, name: &str) -> Result<()> {
        self.mount_disk(name).await.context("failed to create a host's disk")?;
        self.limit_memory(name).context("failed to limit a host's memory")
    }

    /// A loop device, because files on a tmpfs would count as the memory of their writer.
    async fn mount_disk(self, name: &str) -> Result<()> {
        let (image, at) = (cleanup::dir(name).join("disk.img"), disk(name));
        fs::create_dir_all(&at)?;
        fs::File::create(&image)?.set_len(self.disk_bytes)?;
        let (image, at) = (image.display().to_string(), at.display().to_string());
        tool(&["mkfs.ext4", "-q", "-F", "-m", "0", "-O", "^has_journal", &image]).await?;
        // The loop device is released with the mount.
        tool(&["mount", "-o", "loop", &image, &at]).await
    }

    fn limit_memory(self, name: &str) -> Result<()> {
        let file = if is_unified() {
            fs::write(Path::new(CGROUP_ROOT).join("cgroup.subtree_control"), "+memory")?;
            "memory.max"
        } else {
            "memory.limit_in_bytes"
        };
        Ok(fs::write(cgroup(name).join(file), self.memory_bytes.to_string())?)
    }
}
