//! The `down` command: stops a local cluster and removes its containers, networks and data.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use quorate_cli::context::{Context, RemoveTreeHook};
use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file;
use quorate_cli::local::kubeconfig::KUBECONFIG;
use quorate_client::{ClusterFile, ClusterFileError};

use crate::files::cannot;
use crate::local::{self, LocalCluster, Member};

/// Arguments of `quorate down`.
#[derive(Args, Debug)]
pub struct Down {
    /// Cluster directory [default: that of the last `up`]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Keep the data, so that `quorate up` can restart the cluster
    #[arg(long)]
    keep_data: bool,
}

impl Down {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let Some(dir) = self.dir(context)? else {
            eprintln!("No local cluster found: nothing to stop.");
            return Ok(ExitCode::SUCCESS);
        };
        let dir = local::absolute(&dir)?;
        if !dir.join(file::FILE).exists() {
            let missing = !dir.exists();
            ClusterFile::forget_current(&dir);
            if missing {
                eprintln!("{} does not exist: nothing to stop.", dir.display());
                return Ok(ExitCode::SUCCESS);
            }
            return Err(CliError::local(format!(
                "{} has no {}: it is not a cluster directory",
                dir.display(),
                file::FILE
            )));
        }
        let lock = file::lock(&dir)?;
        let cluster = LocalCluster::open(&dir)?;
        stop(&cluster).await?;
        for member in cluster.members() {
            local::process::stop_dns(&member.data_dir).await?;
        }
        let purged = purge(context, &cluster, !self.keep_data).await;
        let purged = purged.and_then(|()| clean_up_nodes(context, &cluster, self.keep_data));
        if purged.is_ok() && !self.keep_data {
            remove(&cluster, &context.hooks.remove_tree)?;
            eprintln!("Removed {}", dir.display());
        }
        if !self.keep_data {
            ClusterFile::forget_current(&dir);
        }
        drop(lock);
        purged?;
        if self.keep_data {
            let dir = dir.display();
            eprintln!("Kept the data in {dir}: restart the cluster with `quorate up --dir {dir}`.");
        }
        Ok(ExitCode::SUCCESS)
    }

    fn dir(&self, context: &Context) -> Result<Option<PathBuf>> {
        if let Some(dir) = self.dir.clone().or_else(|| context.globals.cluster.clone()) {
            return Ok(Some(local::directory_of(dir)));
        }
        match ClusterFile::current() {
            Ok(file) => Ok(Some(file.folder)),
            Err(ClusterFileError::NoCurrent(_)) => {
                Ok(Some(local::default_dir()).filter(|dir| dir.exists()))
            }
            // The folder of the last `up` was removed by hand.
            Err(ClusterFileError::Io { path, .. }) => Ok(path.parent().map(Path::to_owned)),
            Err(error) => Err(error.into()),
        }
    }
}

/// What `up` has started, with masters that the cluster has removed since.
fn members(cluster: &LocalCluster) -> impl Iterator<Item = Member> {
    cluster.members().into_iter().chain(cluster.removed())
}

async fn stop(cluster: &LocalCluster) -> Result<()> {
    for master in cluster.spec.masters.iter().filter(|master| !master.is_ours()) {
        eprintln!("{} was not started by `quorate up`: stop it manually", master.name);
    }
    let running: Vec<_> = members(cluster).filter(|member| member.pid.is_some()).collect();
    if running.is_empty() {
        eprintln!("No cluster processes are running.");
        return Ok(());
    }
    let names: Vec<&str> = running.iter().map(|member| member.name.as_str()).collect();
    eprintln!("Stopping {}", names.join(", "));
    let killed = LocalCluster::stop(&running).await?;
    if !killed.is_empty() {
        let grace = local::SHUTDOWN_GRACE.as_secs();
        eprintln!("Killed after not exiting within {grace} s: {}", killed.join(", "));
    }
    Ok(())
}

async fn purge(context: &Context, cluster: &LocalCluster, volumes: bool) -> Result<()> {
    let spec = &cluster.spec;
    if spec.nodes.iter().all(|node| node.hollow > 0) {
        return Ok(());
    }
    let docker = local::docker::address(Some(&spec.docker));
    let purge = (context.hooks.purge)(docker.clone(), spec.cluster_id.clone(), volumes);
    match purge.await {
        Ok(purged) => {
            let (containers, networks) = (purged.containers, purged.networks);
            let volumes = match purged.volumes {
                0 => String::new(),
                count => format!(", {count} volumes"),
            };
            eprintln!("Removed {containers} containers and {networks} networks{volumes}");
            Ok(())
        }
        Err(error) => Err(CliError::local(format!(
            "the processes are stopped, but containers of the cluster may be left on {docker}: \
             {error}\n  run `quorate down --dir {}` again when Docker is reachable",
            cluster.dir.display()
        ))),
    }
}

/// Removes the agents' cgroups, log links and mounts.
fn clean_up_nodes(context: &Context, cluster: &LocalCluster, keep_data: bool) -> Result<()> {
    for node in cluster.spec.nodes.iter().filter(|node| node.hollow == 0) {
        // As in `remove`, files outside the cluster's directory are kept.
        let keep = keep_data || !node.data_dir.starts_with(&cluster.dir);
        (context.hooks.clean_up_node)(&node.data_dir, keep)
            .map_err(cannot("clean up", &node.data_dir))?;
    }
    Ok(())
}

/// Removes what `up` made, including the backups beside each master's data directory, and
/// the cluster directory if nothing else is in it.
fn remove(cluster: &LocalCluster, tree: &RemoveTreeHook) -> Result<()> {
    let dir = &cluster.dir;
    let members = members(cluster).map(|member| member.home().to_owned());
    for folder in members.chain([dir.join("pki")]) {
        // A file that was edited by hand must not make us remove anything outside.
        if folder.starts_with(dir) && folder != *dir && folder.exists() {
            tree(&folder).map_err(cannot("remove", &folder))?;
        }
    }
    // The cluster file goes last: until then `down` can be repeated.
    for name in [KUBECONFIG, file::FILE, ".lock"] {
        crate::files::remove_file(&dir.join(name))?;
    }
    match std::fs::remove_dir(dir) {
        Err(e) if e.kind() == std::io::ErrorKind::DirectoryNotEmpty => {
            eprintln!("Kept {}: it contains other files", dir.display());
            Ok(())
        }
        removed => removed.map_err(cannot("remove", dir)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::local::layout;
    use crate::testing::wanted;

    #[test]
    fn only_what_up_made_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("cluster");
        let wanted = layout::ClusterOptions { masters: 2, nodes: 1, ..wanted(7000) };
        let mut spec = layout::plan(&dir, &wanted);
        let outside = parent.path().join("outside");
        spec.masters[1].data_dir = outside.join("data");
        for folder in [&dir.join("m1/data-backups"), &dir.join("n1"), &outside] {
            std::fs::create_dir_all(folder).unwrap();
        }
        spec.save(&dir).unwrap();
        // Also what a master has left that is none any more.
        file::change(&dir, |file| file::remove_master(file, "m1")).unwrap();
        let cluster = LocalCluster::open(&dir).unwrap();
        let names: Vec<_> = cluster.members().into_iter().map(|member| member.name).collect();
        assert_eq!(names, ["m2", "n1", "endpoint"], "what `up` starts");
        let removed: Arc<Mutex<Vec<PathBuf>>> = Arc::default();
        let seen = removed.clone();
        let tree: RemoveTreeHook = Box::new(move |folder| {
            seen.lock().unwrap().push(folder.to_owned());
            std::fs::remove_dir_all(folder)
        });
        remove(&cluster, &tree).unwrap();
        assert!(!dir.exists());
        assert!(outside.exists());
        assert_eq!(*removed.lock().unwrap(), [dir.join("n1"), dir.join("m1")]);
    }
}
