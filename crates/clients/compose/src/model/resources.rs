//! Top-level networks, volumes, configs and secrets.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::Origin;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    /// The name that is not scoped to the project, if one was given.
    pub name: Option<String>,
    /// It exists outside of the project.
    pub external: bool,
    /// It has no route to the outside.
    pub internal: bool,
    pub labels: BTreeMap<String, String>,
    pub origin: Origin,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// The name that is not scoped to the project, if one was given.
    pub name: Option<String>,
    /// It exists outside of the project.
    pub external: bool,
    /// The driver; `None` for `local`.
    pub driver: Option<String>,
    pub driver_opts: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub origin: Origin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileObject {
    /// The name that is not scoped to the project, if one was given.
    pub name: Option<String>,
    pub source: FileSource,
    pub labels: BTreeMap<String, String>,
    pub origin: Origin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileSource {
    /// `file`: an absolute path, which the loader has not read.
    File(PathBuf),
    /// `content`, or the value of the variable that `environment` names.
    Content(String),
    /// `external`: it exists outside of the project.
    External,
}
