//! Volume ownership (`fsGroup`).

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;

/// New files in such a directory belong to its group.
const SETGID: u32 = 0o2000;
/// Mode bits that `fsGroup` adds to directories.
pub const GROUP_DIR_MODE: u32 = SETGID | 0o770;

/// The group that the pod's volumes belong to.
#[must_use]
pub fn fs_group(pod: &Pod) -> Option<u32> {
    let security = pod.spec.as_ref()?.security_context.as_ref()?;
    security.fs_group.and_then(|group| u32::try_from(group).ok())
}

/// Gives a volume and everything in it to the group, which may read and write it, as Kubernetes
/// does. With `fsGroupChangePolicy: OnRootMismatch` only when the volume itself is not the group's.
///
/// # Errors
/// When the disk refuses.
pub fn apply_fs_group(pod: &Pod, folder: &Path) -> io::Result<()> {
    let Some(group) = fs_group(pod) else { return Ok(()) };
    let security = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let policy = security.and_then(|security| security.fs_group_change_policy.as_deref());
    let root = fs::metadata(folder)?;
    let matches = root.gid() == group && root.mode() & SETGID != 0;
    if policy == Some("OnRootMismatch") && matches {
        return Ok(());
    }
    each(folder, |path, found| {
        if found.gid() != group {
            lchown(path, None, Some(group))?;
        }
        if found.is_symlink() {
            return Ok(());
        }
        let wanted = if found.is_dir() { GROUP_DIR_MODE } else { 0o660 };
        if found.mode() & wanted != wanted {
            fs::set_permissions(path, fs::Permissions::from_mode(found.mode() & 0o7777 | wanted))?;
        }
        Ok(())
    })
}

/// Visits a file or directory and everything in it, but for what goes meanwhile or lies too deep to
/// be named. Follows no links. It does not call itself: a container may have made more directories
/// in each other than the stack has room for.
fn each(
    path: &Path,
    mut visit: impl FnMut(&Path, &fs::Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let Ok(found) = fs::symlink_metadata(path) else { return Ok(()) };
    visit(path, &found)?;
    let mut folders: Vec<PathBuf> = found.is_dir().then(|| path.to_owned()).into_iter().collect();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            let Ok(found) = fs::symlink_metadata(&path) else { continue };
            visit(&path, &found)?;
            if found.is_dir() {
                folders.push(path);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;
    use crate::pods::volumes::safe_path;

    fn pod(security: &serde_json::Value) -> Pod {
        serde_json::from_value(json!({"spec": {"containers": [], "securityContext": security}}))
            .unwrap()
    }

    #[test]
    fn directories_in_each_other_need_no_room_for_calls() {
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
                Ok(())
            };
            each(&place, count).unwrap();
            visited
        };
        let thread = std::thread::Builder::new().stack_size(128 << 10).spawn(measure).unwrap();
        assert_eq!(thread.join().unwrap(), 1901);
        safe_path::remove(&folder.path().join("v")).unwrap();
    }

    #[test]
    fn files_are_given_to_the_group_and_links_are_not_followed() {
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
        apply_fs_group(&pod(&json!({"fsGroup": own})), &place).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
        assert_eq!(mode(&place) & (SETGID | 0o770), SETGID | 0o770);
        assert_eq!(mode(&place.join("file")), 0o660);
        assert_eq!(mode(&outside), 0o400, "a link leads nowhere");
    }
}
