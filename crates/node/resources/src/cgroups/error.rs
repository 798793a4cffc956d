//! Why cgroups cannot be used or set up.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(
        "--cgroup-root {path}: expected an absolute path within the cgroup hierarchy, such \
         as /pods or /pods.slice"
    )]
    InvalidRoot { path: String },
    #[error("--cgroup-root {path}: create the cgroup {dir} first")]
    MissingRoot { path: String, dir: PathBuf },
    #[error("Docker runs on another machine")]
    RemoteEngine,
    #[error("the agent does not run as root")]
    Unprivileged,
    #[error("--cgroup-root {path}: {source}")]
    UnusableRoot { path: String, source: Box<Self> },
    #[error(
        "spec.resources.limits.{resource} needs a pod cgroup, which this node cannot \
         create ({reason}); give the containers limits whose sum is within it"
    )]
    NeedsPodCgroup { resource: String, reason: String },
    #[error("failed to set up the pod's cgroup: {source}")]
    SetUp { source: io::Error },
}
