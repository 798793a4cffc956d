//! Local cluster management: runs masters and agents as background processes on this machine. All
//! code that starts or stops them goes through this module.

pub mod docker;
pub mod layout;
pub mod pki;
pub mod process;
pub mod spec;

use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use quorate_cli::error::{CliError, Result};
use quorate_client::ClusterFile;

use process::Target;
use spec::ClusterSpec;

use crate::files::cannot;

/// Time between SIGTERM and SIGKILL.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);

/// A local cluster and its folder.
#[derive(Debug)]
pub struct LocalCluster {
    /// The folder, absolute.
    pub dir: PathBuf,
    pub spec: ClusterSpec,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The master with this index.
    Master(usize),
    /// The node with this index.
    Node(usize),
    /// The address that fails over between the masters.
    Endpoint,
}

/// One process of a cluster as it is now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub role: Role,
    pub name: String,
    pub data_dir: PathBuf,
    /// Process id, when it runs.
    pub pid: Option<u32>,
}

impl Member {
    /// Its folder: data, log and process id.
    #[must_use]
    pub fn home(&self) -> &Path {
        home(&self.data_dir)
    }

    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.home().join("log")
    }
}

impl LocalCluster {
    pub fn open(dir: &Path) -> Result<Self> {
        Ok(Self { dir: dir.to_owned(), spec: ClusterSpec::load(dir)? })
    }

    /// All processes that `up` starts, masters first.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let masters = self.spec.masters.iter().enumerate().filter(|(_, m)| m.is_ours());
        let masters = masters.map(|(i, m)| member(Role::Master(i), &m.name, m.pid, &m.data_dir));
        let nodes = self.spec.nodes.iter().enumerate();
        let nodes = nodes.map(|(i, n)| member(Role::Node(i), &n.name, n.pid, &n.data_dir));
        let endpoint = self.spec.endpoint.iter();
        let endpoint = endpoint.map(|e| member(Role::Endpoint, "endpoint", e.pid, &e.data_dir));
        masters.chain(nodes).chain(endpoint).collect()
    }

    /// Masters that are none any more. Their numbers follow those of the masters, so that none of
    /// them can be started.
    #[must_use]
    pub fn removed(&self) -> Vec<Member> {
        let numbers = self.spec.masters.len()..;
        let removed = numbers.zip(&self.spec.removed);
        removed.map(|(i, m)| member(Role::Master(i), &m.name, m.pid, &m.data_dir)).collect()
    }

    /// Starts a process in the background and records its id. The caller may keep the child
    /// to notice its end, or drop it: it runs on.
    pub fn spawn(&mut self, role: Role) -> Result<Child> {
        let unknown = || CliError::local("no such process in the cluster file");
        let (args, data_dir) = match role {
            Role::Master(i) => {
                let master = self.spec.masters.get(i).ok_or_else(unknown)?;
                (layout::master_args(&self.dir, &self.spec, master)?, &master.data_dir)
            }
            Role::Node(i) => {
                let node = self.spec.nodes.get(i).ok_or_else(unknown)?;
                (layout::agent_args(&self.dir, &self.spec, node), &node.data_dir)
            }
            Role::Endpoint => {
                let endpoint = self.spec.endpoint.as_ref().ok_or_else(unknown)?;
                (layout::endpoint_args(&self.dir, &self.spec, endpoint)?, &endpoint.data_dir)
            }
        };
        let child = process::spawn(&args, &home(data_dir).join("log"))?;
        let pid = child.id();
        std::fs::write(home(data_dir).join("pid"), format!("{pid}\n"))?;
        match role {
            Role::Master(i) => self.spec.masters[i].pid = pid,
            Role::Node(i) => self.spec.nodes[i].pid = pid,
            Role::Endpoint => self.spec.endpoint.iter_mut().for_each(|e| e.pid = pid),
        }
        self.spec.save(&self.dir)?;
        Ok(child)
    }

    /// Stops the processes, politely first. Returns the names of those that had to be killed.
    pub async fn stop(members: &[Member]) -> Result<Vec<String>> {
        let running = members.iter().filter_map(|member| {
            let (name, data_dir) = (member.name.as_str(), member.data_dir.as_path());
            Some(Target { name, pid: member.pid?, data_dir })
        });
        process::stop(&running.collect::<Vec<_>>(), SHUTDOWN_GRACE).await
    }
}

fn member(role: Role, name: &str, pid: u32, data_dir: &Path) -> Member {
    Member {
        role,
        name: name.to_owned(),
        data_dir: data_dir.to_owned(),
        pid: process::find(pid, data_dir),
    }
}

fn home(data_dir: &Path) -> &Path {
    data_dir.parent().unwrap_or(data_dir)
}

/// Where `up` puts a cluster when nobody says.
#[must_use]
pub fn default_dir() -> PathBuf {
    ClusterFile::state_home().join("local")
}

/// The directory of a cluster that is named by that or by its file.
pub fn directory_of(path: PathBuf) -> PathBuf {
    if path.is_file() { path.parent().unwrap_or(Path::new(".")).to_owned() } else { path }
}

/// An absolute path, as the daemons' command lines have it.
pub fn absolute(dir: &Path) -> Result<PathBuf> {
    // An existing folder may be reached through links: its true name is the one to compare.
    std::fs::canonicalize(dir)
        .or_else(|_| std::path::absolute(dir))
        .map_err(|e| CliError::local(format!("{}: {e}", dir.display())))
}

/// Is there nothing in the folder (or no folder)?
pub fn is_empty(dir: &Path) -> Result<bool> {
    match std::fs::read_dir(dir) {
        // A lock may be left of a command that refused.
        Ok(entries) => Ok(entries.flatten().all(|entry| entry.file_name() == ".lock")),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(true),
        Err(e) => Err(cannot("read", dir)(e)),
    }
}

#[cfg(test)]
#[path = "mod_test.rs"]
mod tests;
