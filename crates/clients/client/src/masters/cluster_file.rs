//! Cluster file (`cluster.json`): the addresses of a cluster's processes, and how the CLI locates
//! the file. These are the fields that clients read. `quorate up` writes more; a hand-written file
//! needs only the masters' names and URLs.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use quorate_pki::{LiveTls, Tls};
use serde::Deserialize;

use super::contexts::Contexts;
use crate::ClientOptions;
use crate::config::source::{self, Source};

/// Where `quorate init` and `quorate join` describe the machine's cluster.
const MACHINE_DIR: &str = "/etc/quorate";

/// By default, the failover proxy's port is that of the local API load balancer plus this.
pub const FAILOVER_PORT_OFFSET: u16 = 100;

/// A master's process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct MasterEntry {
    pub name: String,
    /// Its process id; absent when it is not of this machine.
    pub pid: Option<u32>,
    /// Where clients reach it.
    pub url: String,
    /// Where the other masters reach it.
    #[serde(default)]
    pub peer_url: String,
    /// Where it keeps log and state.
    #[serde(default)]
    pub data_dir: PathBuf,
}

/// A node's agent process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct NodeEntry {
    pub name: String,
    /// Its process id; absent when it is not of this machine.
    pub pid: Option<u32>,
    /// Where it keeps its state.
    #[serde(default)]
    pub data_dir: PathBuf,
    /// Where node ports are reached.
    #[serde(default)]
    pub address: String,
    /// 0: one node. Else a process of so many hollow nodes, `NAME-0`, `NAME-1`, …
    #[serde(default)]
    pub hollow: u32,
}

/// The address that fails over between the masters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct EndpointEntry {
    /// Its process id; absent when it is not of this machine.
    pub pid: Option<u32>,
    /// Where clients reach it.
    pub url: String,
    /// Are clients to ask it, too? It leads to the current masters when all that the file names are
    /// gone.
    #[serde(default)]
    pub fallback: bool,
}

/// The file, with the place it came from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct ClusterFile {
    /// Identity of the cluster.
    #[serde(default)]
    pub cluster_id: String,
    pub masters: Vec<MasterEntry>,
    #[serde(default)]
    pub nodes: Vec<NodeEntry>,
    /// For clients that know one server only.
    pub endpoint: Option<EndpointEntry>,
    /// The folder that holds the file.
    #[serde(skip)]
    pub folder: PathBuf,
    /// The file itself.
    #[serde(skip)]
    pub path: PathBuf,
}

/// Why no cluster was found.
#[derive(Debug, thiserror::Error)]
pub enum ClusterFileError {
    /// Nothing says which cluster.
    #[error(
        "no cluster is configured: {} does not exist. Select one with --cluster DIR or \
         QUORATE_CLUSTER (as root: /etc/quorate on a master set up by `quorate init` or `quorate \
         join`) or with `quorate context use`, create one with `quorate setup`, or start a local \
         one with the full package's `quorate up`", .0.display()
    )]
    NoCurrent(PathBuf),
    /// No context can have this name.
    #[error(
        "invalid context name {0:?}: use up to 63 letters, digits, `-`, `_` and `.`, starting with \
         a letter or digit; `default` is reserved"
    )]
    ContextName(String),
    /// No context has this name.
    #[error(
        "context {0:?} does not exist; see `quorate context ls`, and select one with `quorate \
         context use NAME`"
    )]
    NoContext(String),
    /// A context's cluster file cannot be read.
    #[error(
        "context {name:?} is damaged: {error}; save it again with `quorate context import {name} \
         DIR`, or select another with `quorate context use NAME`"
    )]
    DamagedContext { name: String, error: Box<ClusterFileError> },
    /// The file that names the current context cannot be read.
    #[error("{}: {error}; select a cluster with `quorate context use NAME`", path.display())]
    CurrentContext { path: PathBuf, error: io::Error },
    /// The file cannot be read.
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    /// The file is not a cluster file.
    #[error("{} is not a cluster file: {error}", path.display())]
    Malformed { path: PathBuf, error: serde_json::Error },
}

impl ClusterFile {
    /// Name of the file in the cluster's folder.
    pub const FILE_NAME: &str = "cluster.json";

    /// Reads the file, or the `cluster.json` in the folder, at `path`.
    ///
    /// # Errors
    /// When it cannot be read or is malformed.
    pub fn load(path: &Path) -> Result<Self, ClusterFileError> {
        let path = if path.is_dir() { path.join(Self::FILE_NAME) } else { path.to_owned() };
        let text = std::fs::read(&path)
            .map_err(|error| ClusterFileError::Io { path: path.clone(), error })?;
        let mut file: Self = serde_json::from_slice(&text)
            .map_err(|error| ClusterFileError::Malformed { path: path.clone(), error })?;
        file.folder = path.parent().unwrap_or(Path::new(".")).to_owned();
        file.path = path;
        Ok(file)
    }

    /// Finds the cluster: the `--cluster` option, else QUORATE_CLUSTER, else the current context.
    ///
    /// # Errors
    /// When there is none, or its file cannot be read.
    pub fn discover(option: Option<&Path>) -> Result<Self, ClusterFileError> {
        let env = std::env::var_os("QUORATE_CLUSTER").filter(|v| !v.is_empty()).map(PathBuf::from);
        if let Some(path) = option.map(Path::to_owned).or(env) {
            return Self::load(&path);
        }
        let contexts = Contexts::of_user();
        contexts.load(&contexts.current()?)
    }

    /// The cluster of the last `up`, else the one that this machine belongs to.
    ///
    /// # Errors
    /// When there is none, or its file cannot be read.
    pub fn of_machine() -> Result<Self, ClusterFileError> {
        Self::current_or(&current_link(), Path::new(MACHINE_DIR))
    }

    /// The cluster that [`Self::make_current`] chose last.
    ///
    /// # Errors
    /// When there is none, or its file cannot be read.
    pub fn current() -> Result<Self, ClusterFileError> {
        Self::linked(current_link())
    }

    fn current_or(link: &Path, machine_dir: &Path) -> Result<Self, ClusterFileError> {
        if !link.exists() && machine_dir.join(Self::FILE_NAME).exists() {
            return Self::load(machine_dir);
        }
        Self::linked(link.to_owned())
    }

    fn linked(current: PathBuf) -> Result<Self, ClusterFileError> {
        match std::fs::read_to_string(&current) {
            Ok(folder) => Self::load(Path::new(folder.trim())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(ClusterFileError::NoCurrent(current))
            }
            Err(error) => Err(ClusterFileError::Io { path: current, error }),
        }
    }

    /// Makes the cluster in `folder` the one that commands use by default.
    ///
    /// # Errors
    /// When the state directory cannot be written.
    pub fn make_current(folder: &Path) -> Result<(), ClusterFileError> {
        let current = current_link();
        let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
        let parent = current.parent().unwrap_or(Path::new("/"));
        let text = format!("{}\n", folder.display());
        std::fs::create_dir_all(parent)
            .and_then(|()| quorate_fs_util::replace_file(&current, text.as_bytes(), 0o644))
            .map_err(|error| ClusterFileError::Io { path: current.clone(), error })?;
        Contexts::of_user().select(Contexts::DEFAULT)
    }

    /// Forgets the default cluster when it is the one in `folder`.
    pub fn forget_current(folder: &Path) {
        let current = current_link();
        let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
        let is_it = std::fs::read_to_string(&current)
            .is_ok_and(|text| Path::new(text.trim()) == folder.as_path());
        if is_it && let Err(error) = std::fs::remove_file(&current) {
            tracing::warn!(%error, path = %current.display(), "failed to unset default cluster");
        }
    }

    /// Where clusters are, and where it is remembered which was the last, unless somebody says
    /// otherwise: in XDG_STATE_HOME, which is ~/.local/state by default.
    #[must_use]
    pub fn state_home() -> PathBuf {
        state_home(std::env::var_os("XDG_STATE_HOME"), std::env::var_os("HOME"))
    }

    /// The endpoint's URL, if it is a [fallback](EndpointEntry::fallback).
    #[must_use]
    pub fn fallback(&self) -> Option<String> {
        self.endpoint.as_ref().filter(|one| one.fallback).map(|one| one.url.clone())
    }

    /// Where masters answer clients: their own URLs, then the fallback.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.masters.iter().map(|master| master.url.clone()).chain(self.fallback()).collect()
    }

    /// The bearer token that `quorate login` keeps beside the file, unless there is a certificate.
    #[must_use]
    pub fn token_file(&self) -> Option<PathBuf> {
        let path = self.folder.join("id-token");
        (path.exists() && !self.folder.join("pki/admin.crt").exists()).then_some(path)
    }

    /// Default options, with the user's certificates or token.
    ///
    /// # Errors
    /// As [`Self::tls`].
    pub fn credentials(&self) -> io::Result<ClientOptions> {
        let (tls, token_file) = (self.tls()?, self.token_file());
        Ok(ClientOptions { tls, token_file, ..ClientOptions::default() })
    }

    /// The administrator's certificates in `pki/` beside the file; `None` for plain http. With a
    /// [token](Self::token_file), only the CA's.
    ///
    /// # Errors
    /// When they are needed and cannot be read.
    pub fn tls(&self) -> io::Result<Option<Tls>> {
        Ok(self.live_tls()?.map(|live| Tls::clone(&live.current())))
    }

    /// Like [`Self::tls`], for a client that is to follow the files when they are renewed.
    ///
    /// # Errors
    /// When they are needed and cannot be read.
    pub fn live_tls(&self) -> io::Result<Option<LiveTls>> {
        if !self.urls().iter().any(|url| url.starts_with("https:")) {
            return Ok(None);
        }
        let pki = self.folder.join("pki");
        if self.token_file().is_none() {
            return LiveTls::load(&pki, "admin").map(Some);
        }
        let ca = Source::file(&pki.join("ca.crt"));
        source::live_tls(ca, None).map(Some).map_err(io::Error::other)
    }
}

/// A file that holds the folder of the last `up`.
fn current_link() -> PathBuf {
    ClusterFile::state_home().join("current")
}

/// Relative paths do not count: they would be others in each folder.
fn state_home(state: Option<OsString>, home: Option<OsString>) -> PathBuf {
    let absolute =
        |path: Option<OsString>| path.map(PathBuf::from).filter(|path| path.is_absolute());
    absolute(state)
        .or_else(|| absolute(home).map(|home| home.join(".local/state")))
        .unwrap_or_else(|| PathBuf::from("/var/lib"))
        .join("quorate")
}

#[cfg(test)]
#[path = "cluster_file_test.rs"]
mod tests;
