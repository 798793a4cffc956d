//! The `purge` command: removes a stopped agent's containers, networks and data from this machine.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde::Deserialize;

use crate::context::{Context, RemoveTreeHook};
use crate::error::{CliError, Result};
use crate::local::{docker, process};
use crate::output::print;

/// Says whose an agent's directory is. It goes last: until then this can be done again.
const IDENTITY: &str = "identity.json";
/// Locked by an agent as long as it runs.
const LOCK: &str = "lock";

/// Arguments of `quorate purge`.
#[derive(Args, Debug)]
pub struct Purge {
    /// Data directory of the agent, which must be stopped
    #[arg(long)]
    data_dir: PathBuf,
    /// Also delete PVC volumes and all data in them
    #[arg(long)]
    volumes: bool,
    /// Docker Engine address: unix:///PATH or tcp://HOST:PORT [default: DOCKER_HOST, or
    /// /var/run/docker.sock]
    #[arg(long, value_name = "SOCKET")]
    docker: Option<String>,
}

#[derive(Deserialize)]
struct Identity {
    cluster_id: String,
    node_name: String,
}

impl Purge {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let dir = &self.data_dir;
        let Identity { cluster_id, node_name } = identity(dir)?;
        let _lock = lock(dir)?;
        process::stop_dns(dir).await?;
        let docker = docker::address(self.docker.as_deref());
        let purged = (context.hooks.purge)(docker, cluster_id.clone(), self.volumes).await;
        let purged = purged.map_err(CliError::local)?;
        (context.hooks.clean_up_node)(dir, false)
            .and_then(|()| empty(dir, &context.hooks.remove_tree))
            .map_err(|e| CliError::local(format!("cannot empty {}: {e}", dir.display())))?;
        print::line(&format!(
            "removed {} containers, {} networks and {} volumes of cluster {cluster_id}, and the data \
             of node {node_name}",
            purged.containers, purged.networks, purged.volumes
        ))?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Whose directory it is; nothing but an agent's is emptied.
fn identity(dir: &Path) -> Result<Identity> {
    let path = dir.join(IDENTITY);
    let wrong = |why: String| {
        CliError::local(format!("{} is not the data directory of an agent: {why}", dir.display()))
    };
    let text = fs::read(&path).map_err(|e| wrong(format!("{IDENTITY}: {e}")))?;
    serde_json::from_slice(&text).map_err(|e| wrong(format!("{IDENTITY}: {e}")))
}

fn lock(dir: &Path) -> Result<File> {
    let path = dir.join(LOCK);
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(|e| CliError::local(format!("cannot open {}: {e}", path.display())))?;
    file.try_lock().map_err(|_| {
        CliError::local(format!(
            "the agent that uses {} is still running: stop it first",
            dir.display()
        ))
    })?;
    Ok(file)
}

/// The directory itself stays: it may be a mount, or somebody else's to make.
fn empty(dir: &Path, tree: &RemoveTreeHook) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name() != IDENTITY {
            tree(&entry.path())?;
        }
    }
    fs::remove_file(dir.join(IDENTITY))
}

#[cfg(test)]
#[path = "purge_test.rs"]
mod tests;
