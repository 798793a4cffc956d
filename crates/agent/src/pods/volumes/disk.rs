//! Volume ownership (`fsGroup`).

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use quorate_node_fs::safe_path::{self, PathFd};

/// New files in a setgid directory inherit its group.
const SETGID: u32 = 0o2000;
/// Mode bits that `fsGroup` adds to directories.
pub const GROUP_DIR_MODE: u32 = SETGID | 0o770;

#[must_use]
pub fn fs_group(pod: &Pod) -> Option<u32> {
    let security = pod.spec.as_ref()?.security_context.as_ref()?;
    security.fs_group.and_then(|group| u32::try_from(group).ok())
}

/// Recursively gives the pod's `fsGroup` ownership of a volume and read-write access, as Kubernetes
/// does. With `fsGroupChangePolicy: OnRootMismatch`, does nothing if the volume's root already has
/// the group and the setgid bit.
///
/// # Errors
/// If changing a file's group or mode fails. After [a refusal](is_refusal), the other files are
/// still changed.
pub fn apply_fs_group(pod: &Pod, folder: &Path) -> io::Result<()> {
    let Some(group) = fs_group(pod) else { return Ok(()) };
    let security = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let policy = security.and_then(|security| security.fs_group_change_policy.as_deref());
    let root = fs::metadata(folder)?;
    let matches = root.gid() == group && root.mode() & SETGID != 0;
    if policy == Some("OnRootMismatch") && matches {
        return Ok(());
    }
    change_all(folder, |path, found| give_to_group(path, found, group))
}

/// Whether the storage does not let the agent change owners, as with NFS's `root_squash`.
pub fn is_refusal(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    matches!(error.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported)
}

fn change_all(
    folder: &Path,
    mut change: impl FnMut(&Path, &fs::Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let mut refusal = None;
    let mut give = |path: &Path, found: &fs::Metadata| match change(path, found) {
        // A directory that refuses is not entered: it may hold many snapshots of the whole volume.
        Err(error) if is_refusal(&error) => {
            refusal = Some(error);
            Ok(false)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        given => given.map(|()| true),
    };
    // The root comes last, so that `OnRootMismatch` repeats a walk that was interrupted.
    safe_path::walk(folder, |path, found| Ok(path == folder || give(path, found)?))?;
    give(folder, &fs::symlink_metadata(folder)?)?;
    refusal.map_or(Ok(()), Err)
}

/// Sets one entry's group and mode without following symlinks: a container may have replaced the
/// entry with one since `found` was read.
fn give_to_group(path: &Path, found: &fs::Metadata, group: u32) -> io::Result<()> {
    if found.gid() != group {
        lchown(path, None, Some(group))?;
    }
    let wanted = if found.is_dir() { GROUP_DIR_MODE } else { 0o660 };
    if found.is_symlink() || found.mode() & wanted == wanted {
        return Ok(());
    }
    let file = PathFd::open(path)?;
    fs::set_permissions(file.path(), fs::Permissions::from_mode(found.mode() & 0o7777 | wanted))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    #[test]
    fn refusal_does_not_end_the_walk() {
        let folder = tempfile::tempdir().unwrap();
        for name in [".snapshot/old", "data/new"] {
            fs::create_dir_all(folder.path().join(name)).unwrap();
        }
        let mut changed = 0;
        let result = change_all(folder.path(), |path, _| {
            if path.ends_with(".snapshot") {
                return Err(io::ErrorKind::ReadOnlyFilesystem.into());
            }
            changed += 1;
            Ok(())
        });
        assert!(is_refusal(&result.unwrap_err()));
        assert_eq!(changed, 3, "the root, data and data/new");
    }

    #[test]
    fn deep_walk_does_not_overflow_stack() {
        let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let mut deepest = folder.path().join("v");
        for _ in 0..1900 {
            fs::create_dir(&deepest).unwrap();
            deepest.push("d");
        }
        fs::write(&deepest, "x").unwrap();
        let place = folder.path().join("v");
        let measure = move || {
            let mut visited = 0;
            let count = |_: &Path, _: &fs::Metadata| {
                visited += 1;
                Ok(true)
            };
            safe_path::walk(&place, count).unwrap();
            visited
        };
        let thread = std::thread::Builder::new().stack_size(128 << 10).spawn(measure).unwrap();
        assert_eq!(thread.join().unwrap(), 1901);
        safe_path::remove(&folder.path().join("v")).unwrap();
    }

    #[test]
    fn walk_ignores_symlink_swapped_in_concurrently() {
        let folder = tempfile::tempdir().unwrap();
        let (volume, outside) = (folder.path().join("v"), folder.path().join("outside"));
        for directory in [&volume.join("entry"), &outside.join("secret")] {
            fs::create_dir_all(directory).unwrap();
        }
        let before = fs::metadata(&outside).unwrap();
        let mut visited = 0;
        let swap = |path: &Path, found: &fs::Metadata| {
            visited += 1;
            if path.ends_with("entry") {
                fs::remove_dir(path)?;
                std::os::unix::fs::symlink(&outside, path)?;
                assert!(give_to_group(path, found, found.gid()).is_err());
            }
            Ok(true)
        };
        safe_path::walk(&volume, swap).unwrap();
        assert_eq!((visited, fs::metadata(&outside).unwrap().mode()), (2, before.mode()));
    }

    #[test]
    fn applies_fs_group_without_following_symlinks() {
        let folder = tempfile::tempdir().unwrap();
        let own = fs::metadata(folder.path()).unwrap().gid();
        let place = folder.path().join("v");
        fs::create_dir(&place).unwrap();
        fs::write(place.join("file"), "x").unwrap();
        fs::set_permissions(place.join("file"), fs::Permissions::from_mode(0o400)).unwrap();
        let outside = folder.path().join("outside");
        fs::write(&outside, "x").unwrap();
        fs::set_permissions(&outside, fs::Permissions::from_mode(0o400)).unwrap();
        std::os::unix::fs::symlink(&outside, place.join("link")).unwrap();
        let pod = json!({"spec": {"containers": [], "securityContext": {"fsGroup": own}}});
        apply_fs_group(&crate::pods::fake::parse(pod), &place).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
        assert_eq!(mode(&place) & (SETGID | 0o770), SETGID | 0o770);
        assert_eq!(mode(&place.join("file")), 0o660);
        assert_eq!(mode(&outside), 0o400, "a link leads nowhere");
    }
}
