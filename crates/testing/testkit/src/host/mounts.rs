//! Mount namespace of a simulated host, in which sysfs shows the host's own network devices. Its
//! agent and its Docker daemon share the namespace, because each must see the other's mounts.

use std::path::PathBuf;

use anyhow::{Context as _, Result};

use super::{Host, cleanup, network};

/// `$1` is the host's directory. The kernel binds a mount namespace only below a private mount.
/// Copies of other clusters' FUSE mounts would keep those file systems alive.
const CREATE: &str = r#"
cd "$1"
mkdir -p mounts sys
mount --bind --make-private mounts mounts
touch mounts/namespace
unshare --mount="$1/mounts/namespace" --propagation slave sh -ec '
    umount --all --lazy --types fuse || true
    mount -t sysfs sysfs sys
    mount --rbind /sys/fs/cgroup sys/fs/cgroup
    umount --lazy /sys
    mount --move sys /sys'
"#;

/// The namespace as a file. Unmounting it, as a power cut does, drops all of the host's mounts.
pub(super) fn namespace(name: &str) -> PathBuf {
    cleanup::dir(name).join("mounts/namespace")
}

pub(super) async fn create(host: &Host) -> Result<()> {
    let dir = cleanup::dir(&host.name).display().to_string();
    let created = network::inside(host, &["sh", "-ec", CREATE, "sh", &dir]).await;
    created.context("failed to create a host's mount namespace")
}
