//! Bind mounts. Small read-only ones are copied into the cluster; the rest use the node's path.

use std::io;
use std::path::Path;

use quorate_objects::compose::{COPY_SUB_PATH as COPY, is_socket_name};
use serde_json::json;

use super::data::is_in_project;
use super::file_objects::{Content, File, MAX_BYTES, ObjectKind};
use super::service::{Builder, VolumeMount};
use crate::model::{Mode, Mount};
use crate::{FileKind, Files, Location};

/// Limits the size of the pod's spec, which lists every file, and ends cycles of symlinks.
const MAX_ENTRIES: usize = 256;
/// Where a machine keeps its own state. Outside the project, such a mount means the node's copy.
const SYSTEM_DIRECTORIES: [&str; 11] =
    ["/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sys", "/usr", "/var"];
const DOCKER_SOCKET_LIMITS: &str = "and gives control of that node. Its Docker has no Swarm API, \
    and lists only that node's containers, without their Compose names, labels, ports and networks. \
    So discovery by labels (Traefik, nginx-proxy), image updates (Watchtower) and stack management \
    (Portainer) do not work";
const DOCKER_SOCKET_REMEDY: &str =
    "route requests with x-quorate, and update images with `quorate compose up`";

/// Why a mount that could have been copied was not.
pub(super) struct NotCopied {
    reason: String,
    remedy: &'static str,
}

fn is_system_path(path: &Path, project: &Path) -> bool {
    let in_project = is_in_project(path, project);
    path.parent().is_none()
        || (!in_project && SYSTEM_DIRECTORIES.iter().any(|system| path.starts_with(system)))
}

/// The files at a path, and whether empty directories among them are lost.
///
/// # Errors
/// Why they cannot be copied, as a clause.
fn read_tree(files: &dyn Files, root: &Path) -> Result<(Vec<File>, bool), String> {
    let too_large = || format!("it is larger than {} kB", MAX_BYTES / 1000);
    let (mut found, mut has_empty) = (Vec::new(), false);
    let (mut entries, mut room) = (0, MAX_BYTES);
    let mut pending = vec![(root.to_owned(), COPY.to_owned())];
    while let Some((path, inside)) = pending.pop() {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::FileTooLarge => too_large(),
            _ => format!("{} cannot be read ({error})", path.display()),
        };
        let metadata = files.metadata(&path).map_err(failed)?;
        match metadata.kind {
            FileKind::Other => return Err(format!("{} is not a regular file", path.display())),
            FileKind::File => {
                let bytes = files.read(&path, room).map_err(failed)?;
                room = room.checked_sub(bytes.len() as u64).ok_or_else(too_large)?;
                found.push(File { path: inside, bytes, mode: metadata.mode & 0o777 });
            }
            FileKind::Directory => {
                let children = files.read_dir(&path).map_err(failed)?;
                has_empty |= children.is_empty() && path != root;
                entries += children.len();
                if entries > MAX_ENTRIES {
                    return Err(format!("it has more than {MAX_ENTRIES} files and directories"));
                }
                for child in children {
                    let name = child.file_name().and_then(|name| name.to_str());
                    let name = name.ok_or("it has a file whose name is not UTF-8")?;
                    let inside = format!("{inside}/{name}");
                    pending.push((child, inside));
                }
            }
        }
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    Ok((found, has_empty))
}

impl Builder<'_, '_> {
    pub fn bind(&mut self, mount: &Mount, path: &Path, create: bool, propagation: Option<&str>) {
        let at = &mount.location;
        let propagation = self.propagation(propagation, at);
        let plain = VolumeMount {
            target: &mount.target,
            read_only: mount.read_only,
            propagation,
            ..VolumeMount::default()
        };
        let files = self.context.files;
        let is_nodes =
            propagation.is_some() || is_system_path(path, &self.context.project.directory);
        let is_missing =
            || files.metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let why = if let Some(shared) = self.shared(path, mount) {
            Some(shared)
        } else if is_nodes {
            None
        } else if !mount.read_only {
            let remedy = "unless each node should have its own, mount small files with :ro, or put \
                          the files in the image";
            Some(NotCopied { reason: "it is writable".to_owned(), remedy })
        } else if is_missing() {
            let remedy = "unless the nodes have it, create it or correct the path";
            Some(NotCopied { reason: "it does not exist here".to_owned(), remedy })
        } else {
            let remedy = "unless the cluster is on this machine, put the files in the image, or \
                          use a named volume";
            match read_tree(files, path) {
                Ok((found, has_empty)) => return self.copy(path, found, has_empty, plain, at),
                Err(reason) => Some(NotCopied { reason, remedy }),
            }
        };
        // Without a type, the agent takes whatever is there and creates a directory if nothing is.
        let kind = match files.metadata(path).map(|found| found.kind) {
            Ok(FileKind::File) => Some("File"),
            Ok(FileKind::Other) | Err(_) if is_socket_name(path) => Some("Socket"),
            Ok(FileKind::Other) => None,
            Ok(FileKind::Directory) | Err(_) => (!create).then_some("Directory"),
        };
        let volume = self.host_path(path, kind, why, at);
        self.mount(VolumeMount { volume: &volume, ..plain }, at);
    }

    /// Why the path is used where it is, if it holds data that a service writes.
    pub fn shared(&self, path: &Path, mount: &Mount) -> Option<NotCopied> {
        if !self.context.sharing.is_written(path) {
            return None;
        }
        let reason = if mount.read_only { "a service writes there" } else { "it is writable" };
        let remedy = if self.service.deploy.mode == Mode::Global {
            "only one node has that data, so set deploy.placement to match"
        } else if mount.read_only {
            "the service stays on the node that has that data"
        } else {
            "the service stays on one node, which must have any existing data; mount small \
             configuration files with :ro"
        };
        Some(NotCopied { reason: reason.to_owned(), remedy })
    }

    /// Adds a path on the node to the pod.
    pub fn host_path(
        &mut self,
        path: &Path,
        kind: Option<&str>,
        why: Option<NotCopied>,
        at: &Location,
    ) -> String {
        let shown = path.display().to_string();
        let message = format!("{shown} is mounted from the node that runs the pod");
        self.check_mount_source(&shown, at);
        if path.ends_with("docker.sock") {
            self.warn(at, format!("{message}, {DOCKER_SOCKET_LIMITS}"), DOCKER_SOCKET_REMEDY);
        } else if let Some(NotCopied { reason, remedy }) = why {
            let project = &self.context.project.directory;
            let group = self.context.sharing.group_of(&self.service.name);
            let is_seeded = group.is_some_and(|group| {
                let mut pinned = group.directories.keys();
                pinned.any(|one| path.starts_with(one) && is_in_project(one, project))
            });
            let copied = if is_seeded { "copied only by the first `up`" } else { "not copied" };
            self.warn_of_data(at, format!("{message}, and {copied}, because {reason}"), remedy);
        } else {
            self.warn(at, message, "make sure that the nodes have it, or set deploy.placement");
        }
        let mut source = json!({"path": shown});
        if let Some(kind) = kind {
            source["type"] = json!(kind);
        }
        self.add_volume("hostPath", source)
    }

    fn copy(
        &mut self,
        path: &Path,
        files: Vec<File>,
        has_empty: bool,
        mount: VolumeMount<'_>,
        at: &Location,
    ) {
        if has_empty {
            let message = format!("empty directories in {} are not copied", path.display());
            self.warn(at, message, "put a file in each that the service needs");
        }
        if files.is_empty() {
            let volume = self.add_volume("emptyDir", json!({}));
            return self.mount(VolumeMount { volume: &volume, ..mount }, at);
        }
        // What others may not read here, such as a private key, is not for every viewer there.
        let is_private = files.iter().any(|file| file.mode & 0o004 == 0);
        let kind = if is_private { ObjectKind::Secret } else { ObjectKind::ConfigMap };
        let hint = path.file_name().unwrap_or_default().to_string_lossy();
        let volume = self.file_volume(Content { kind, hint: &hint, files, metadata: json!({}) });
        self.mount(VolumeMount { volume: &volume, sub_path: Some(COPY), ..mount }, at);
    }

    fn propagation(&mut self, mode: Option<&str>, at: &Location) -> Option<&'static str> {
        match mode? {
            "private" | "rprivate" => None,
            "slave" | "rslave" => Some("HostToContainer"),
            "shared" | "rshared" if self.service.privileged => Some("Bidirectional"),
            other => {
                let message = format!("the propagation {other} needs a privileged container");
                self.refuse(at, message, "set privileged, or use rslave");
                None
            }
        }
    }
}

#[cfg(test)]
#[path = "bind_test.rs"]
mod tests;
