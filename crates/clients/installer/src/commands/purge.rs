//! The `purge` command: removes a stopped agent's containers, networks and data from this machine.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use quorate_cli::context::{Context, Purged};
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use serde::Deserialize;

use crate::files::cannot;
use crate::local::{docker, process};
use crate::machine::{IDENTITY, LOCK, empty_data_dir};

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
        purge_node(context, &self.data_dir, self.docker.as_deref(), self.volumes).await?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Removes a stopped agent's DNS server, containers, networks, nftables tables, links and data.
pub(super) async fn purge_node(
    context: &Context,
    dir: &Path,
    docker: Option<&str>,
    volumes: bool,
) -> Result<()> {
    let Identity { cluster_id, node_name } = identity(dir)?;
    let _lock = lock(dir)?;
    let purged = vacate(context, dir, docker, cluster_id.clone(), volumes).await?;
    empty_data_dir(context, dir)?;
    print::line(&format!(
        "removed {} containers, {} networks and {} volumes of cluster {cluster_id}, and the data of \
         node {node_name}",
        purged.containers, purged.networks, purged.volumes
    ))
}

/// The first half of [`purge_node`]: afterwards nothing runs or is mounted, but the agent's own
/// files remain.
pub(super) async fn vacate(
    context: &Context,
    dir: &Path,
    docker: Option<&str>,
    cluster_id: String,
    volumes: bool,
) -> Result<Purged> {
    process::stop_dns(dir).await?;
    let purged = (context.hooks.purge)(docker::address(docker), cluster_id, volumes).await?;
    (context.hooks.clean_up_node)(dir, false).map_err(cannot("empty", dir))?;
    Ok(purged)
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
    let file = file.map_err(cannot("open", &path))?;
    let running = format!("the agent that uses {} is still running: stop it first", dir.display());
    file.try_lock().map_err(|_| CliError::local(running))?;
    Ok(file)
}

#[cfg(test)]
#[path = "purge_test.rs"]
mod tests;
