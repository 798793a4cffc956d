//! Access to the content of `nfs` volumes and of Docker volumes with a driver or options.
//!
//! Their file system may hang, so every call on it runs on a blocking thread and holds no lock.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_runtime::{MountedVolume, Runtime};

use super::error::VolumeError;

/// Why the agent cannot reach a volume that is mounted.
pub const NOT_VISIBLE: &str = "this agent cannot see Docker's mounts; run it as root, on Docker's \
                               machine and in its mount namespace";
/// How long a file system may take to answer before the pod's status says so.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

/// The directories that are being probed. A hung mount gets one thread, however often it is tried.
static PROBING: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Mounts a Docker volume for `owner` until [`Runtime::unmount_volumes`], and returns its directory.
/// `None` means [`NOT_VISIBLE`].
///
/// # Errors
/// If the mount fails, or its file system does not respond.
pub async fn mount(
    runtime: &dyn Runtime,
    owner: &str,
    volume: &str,
) -> Result<Option<PathBuf>, VolumeError> {
    let mounted = Box::pin(runtime.mount_volume(owner, volume)).await;
    let Some(mounted) = mounted? else { return Ok(None) };
    let directory = mounted.directory.clone();
    match probe(directory.clone(), PROBE_TIMEOUT, move || is_visible(&mounted)).await {
        Ok(visible) => Ok(visible.then_some(directory)),
        Err(error) => {
            // A mount whose server or FUSE daemon is gone stays broken, so the next attempt needs a
            // new one.
            if error.kind() != io::ErrorKind::TimedOut {
                let _ = runtime.unmount_volumes(owner, Some(volume)).await;
            }
            Err(error.into())
        }
    }
}

/// Whether the directory is a mount whose server or FUSE daemon has disowned it.
pub async fn is_broken(directory: &Path) -> bool {
    use io::ErrorKind::{ConnectionAborted, NotConnected, StaleNetworkFileHandle};
    let path = directory.to_owned();
    let probed = probe(path.clone(), PROBE_TIMEOUT, move || fs::metadata(path).map(|_| true)).await;
    probed.is_err_and(|e| {
        matches!(e.kind(), ConnectionAborted | NotConnected | StaleNetworkFileHandle)
    })
}

/// Whether the agent sees what the container sees, and not the empty mount point below it.
fn is_visible(mounted: &MountedVolume) -> io::Result<bool> {
    let identity = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino()));
    match identity(&mounted.in_container).and_then(|own| Ok(own == identity(&mounted.directory)?)) {
        Err(e) if matches!(e.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::NotFound) => {
            Ok(false)
        }
        compared => compared,
    }
}

async fn probe(
    directory: PathBuf,
    timeout: Duration,
    work: impl FnOnce() -> io::Result<bool> + Send + 'static,
) -> io::Result<bool> {
    let hung = || io::Error::new(io::ErrorKind::TimedOut, "its file system does not respond");
    if !PROBING.lock().insert(directory.clone()) {
        return Err(hung());
    }
    let thread = quorate_host::spawn_blocking(move || {
        let result = work();
        PROBING.lock().remove(&directory);
        result
    });
    tokio::time::timeout(timeout, thread).await.map_err(|_| hung())??
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_mount_point_is_not_the_volume() {
        let (volume, mount_point) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let seen_at = |directory: &Path| {
            let in_container = volume.path().to_owned();
            is_visible(&MountedVolume { directory: directory.to_owned(), in_container }).unwrap()
        };
        assert!(seen_at(volume.path()));
        assert!(!seen_at(mount_point.path()) && !seen_at(&mount_point.path().join("missing")));
    }

    #[tokio::test]
    async fn hung_mount_takes_one_thread_and_blocks_no_other() {
        let (resume, hang) = std::sync::mpsc::channel::<()>();
        let first = probe("/hung".into(), Duration::ZERO, move || Ok(hang.recv().is_ok())).await;
        assert_eq!(first.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(probe("/hung".into(), PROBE_TIMEOUT, || Ok(true)).await.is_err());
        assert!(probe("/other".into(), PROBE_TIMEOUT, || Ok(true)).await.unwrap());
        drop(resume);
    }
}
