//! Symbolic links to container logs, in the places where log shippers look for a kubelet's:
//!
//! - `pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log` points to the runtime's log file.
//! - `containers/POD_NAMESPACE_CONTAINER-ID.log` points to that link.
//!
//! A kubelet and other agents may use the same directories, so each pod directory has a marker that
//! names its owner. A link in `containers` belongs to the directory that it points into.

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use parking_lot::Mutex;
use quorate_runtime::{ContainerInfo, PodRef, Role};
use tracing::{debug, warn};

const PODS: &str = "pods";
const CONTAINERS: &str = "containers";
/// Name of the owner marker, a symlink to `CLUSTER/NODE`. A symlink is created atomically.
const OWNER: &str = ".quorate-owner";
/// Linux's limit for the length of a file name.
const NAME_MAX: usize = 255;

/// Maps each link to its target.
type Links = BTreeMap<PathBuf, PathBuf>;

/// Maintains the log links of one node. The default does nothing.
#[derive(Default)]
pub struct LogLinks {
    directory: Option<Directory>,
    /// The ids of the containers whose links are up to date, by pod uid.
    linked: Mutex<HashMap<String, Vec<String>>>,
    /// Whether a failure has been logged as a warning. Later failures are logged at debug level.
    warned: AtomicBool,
}

impl LogLinks {
    /// On creation, removes this node's links to containers that were deleted while the agent was
    /// down.
    #[must_use]
    pub fn new(log_dir: &Path, cluster: &str, node: &str) -> Self {
        let directory = Directory { root: absolute(log_dir), owner: Path::new(cluster).join(node) };
        sweep(&directory.root, |owner| owner == directory.owner);
        Self { directory: Some(directory), ..Self::default() }
    }

    /// The node's log directory.
    pub fn root(&self) -> Option<PathBuf> {
        self.directory.as_ref().map(|directory| directory.root.clone())
    }

    /// Makes a pod's links match its containers. Does no I/O if the containers have not changed.
    pub async fn sync(&self, pod: &PodRef, records: &[ContainerInfo]) {
        let Some(directory) = &self.directory else { return };
        let logging = records.iter().filter(|r| r.role != Role::Sandbox && r.log_path.is_some());
        let mut logging: Vec<&ContainerInfo> = logging.collect();
        logging.sort_by(|a, b| a.id.cmp(&b.id));
        let ids: Vec<String> = logging.iter().map(|record| record.id.clone()).collect();
        let unchanged = self.linked.lock().get(&pod.uid) == Some(&ids);
        if unchanged {
            return;
        }
        let links = directory.links(pod, &logging);
        let (directory, pod_dir) = (directory.clone(), directory.pod_dir(pod));
        let written = quorate_host::blocking_io(move || directory.write(&pod_dir, &links)).await;
        if self.is_settled(pod, written) {
            self.linked.lock().insert(pod.uid.clone(), ids);
        }
    }

    pub async fn remove(&self, pod: &PodRef) {
        self.sync(pod, &[]).await;
        self.linked.lock().remove(&pod.uid);
    }

    /// Logs a failure, and returns false if the next sync should retry.
    fn is_settled(&self, pod: &PodRef, result: io::Result<()>) -> bool {
        let Err(error) = result else { return true };
        if self.warned.swap(true, Ordering::Relaxed) {
            debug!(%error, %pod, "failed to update log links");
        } else {
            warn!(%error, %pod, "failed to update log links; check that --log-dir is writable");
        }
        matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem)
    }
}

/// Removes the links that Quorate agents made for containers that no longer exist.
pub fn remove_dangling(log_dir: &Path) {
    sweep(&absolute(log_dir), |_| true);
}

/// The log directory and this node's owner marker.
#[derive(Clone)]
struct Directory {
    root: PathBuf,
    owner: PathBuf,
}

impl Directory {
    fn pod_dir(&self, pod: &PodRef) -> PathBuf {
        let (before, after) = (format!("{}_", pod.namespace), format!("_{}", pod.uid));
        self.root.join(PODS).join(file_name(&before, &pod.name, &after))
    }

    fn links(&self, pod: &PodRef, records: &[&ContainerInfo]) -> Links {
        let mut links = Links::new();
        for record in records {
            let Some(log) = &record.log_path else { continue };
            let attempt = format!("{}.log", record.attempt);
            let link = self.pod_dir(pod).join(&record.container).join(attempt);
            let after = format!("_{}_{}-{}.log", pod.namespace, record.container, record.id);
            let name = file_name("", &pod.name, &after);
            links.insert(self.root.join(CONTAINERS).join(name), link.clone());
            links.insert(link, log.clone());
        }
        links
    }

    /// Makes `wanted` the only links of a pod directory.
    fn write(&self, pod_dir: &Path, wanted: &Links) -> io::Result<()> {
        let marker = pod_dir.join(OWNER);
        if !fs::read_link(&marker).is_ok_and(|owner| owner == self.owner) {
            if wanted.is_empty() {
                return Ok(());
            }
            fs::create_dir_all(pod_dir)?;
            if fs::read_dir(pod_dir)?.next().is_some() {
                let text = format!("{} belongs to another program", pod_dir.display());
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
            }
            symlink(&self.owner, &marker)?;
        }
        let existing = links_of(pod_dir, &links_in(&self.root.join(CONTAINERS)));
        for (link, target) in &existing {
            if wanted.get(link) != Some(target) {
                remove_link(link)?;
            }
        }
        // Reverse order puts `pods` before `containers`, so that no link is created dangling.
        for (link, target) in wanted.iter().rev() {
            if existing.get(link) != Some(target) {
                fs::create_dir_all(link.parent().unwrap_or(pod_dir))?;
                symlink(target, link)?;
            }
        }
        remove_empty_directories(pod_dir);
        Ok(())
    }
}

/// Removes the dangling links of the pod directories whose owner is `selected`.
fn sweep(root: &Path, selected: impl Fn(&Path) -> bool) {
    let container_links = links_in(&root.join(CONTAINERS));
    for pod_dir in entries(&root.join(PODS)) {
        if !fs::read_link(pod_dir.join(OWNER)).is_ok_and(|owner| selected(&owner)) {
            continue;
        }
        let links = links_of(&pod_dir, &container_links);
        let mut removed = false;
        for (link, target) in &links {
            // The log's directory is checked, because rotation briefly removes the file.
            let log = links.get(target).unwrap_or(target);
            if log.parent().is_some_and(|dir| matches!(dir.try_exists(), Ok(false))) {
                match remove_link(link) {
                    Ok(()) => removed = true,
                    Err(error) => debug!(%error, link = %link.display(), "failed to remove link"),
                }
            }
        }
        if removed {
            remove_empty_directories(&pod_dir);
        }
    }
}

/// The links in a pod directory, and those of `container_links` that point into it.
fn links_of(pod_dir: &Path, container_links: &Links) -> Links {
    let into_pod = container_links.iter().filter(|(_, target)| target.starts_with(pod_dir));
    let mut links: Links = into_pod.map(|(link, target)| (link.clone(), target.clone())).collect();
    for container_dir in entries(pod_dir).filter(|path| !path.is_symlink()) {
        links.append(&mut links_in(&container_dir));
    }
    links
}

fn links_in(dir: &Path) -> Links {
    entries(dir).filter_map(|path| fs::read_link(&path).ok().map(|target| (path, target))).collect()
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn remove_link(link: &Path) -> io::Result<()> {
    match fs::remove_file(link) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Removes a pod's empty container directories, and then the pod directory if only the marker is
/// left.
fn remove_empty_directories(pod_dir: &Path) {
    let marker = pod_dir.join(OWNER);
    let mut empty = true;
    for path in entries(pod_dir).filter(|path| *path != marker) {
        empty &= fs::remove_dir(path).is_ok();
    }
    if empty && let Err(error) = fs::remove_file(&marker).and_then(|()| fs::remove_dir(pod_dir)) {
        debug!(%error, dir = %pod_dir.display(), "failed to remove log directory");
    }
}

/// Builds a file name within `NAME_MAX` by truncating the pod name, never the ids that make it
/// unique.
fn file_name(before: &str, pod: &str, after: &str) -> String {
    let end = pod.floor_char_boundary(NAME_MAX.saturating_sub(before.len() + after.len()));
    format!("{before}{}{after}", &pod[..end])
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
#[path = "log_links_test.rs"]
mod tests;
