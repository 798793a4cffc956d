//! Cleanup, for `down` and `purge`, of the cgroups, log links and mounts that an agent leaves on
//! the host.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_csi::{self as csi, KubeletDir};
use quorate_fs_util::replace_file;
use quorate_resources::{Cgroups, remove_unused_cgroups};
use quorate_runtime::RuntimeError;
use quorate_runtime::docker::{self, Purged};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{AgentOptions, remove_dangling_log_links, remove_pod_files};

const FILE: &str = "locations.json";

/// Content of [`FILE`]: the options that locate the agent's cgroups, log links and CSI mounts.
#[derive(Serialize, Deserialize)]
struct Locations {
    cgroup_root: Option<String>,
    log_dir: PathBuf,
    kubelet_dir: Option<PathBuf>,
}

/// Records where the agent with these options creates cgroups and log links.
pub fn record(data_dir: &Path, options: &AgentOptions) {
    let log_dir = std::path::absolute(&options.log_dir).unwrap_or_else(|_| options.log_dir.clone());
    let kubelet_dir = Some(options.kubelet_directory().path().to_owned());
    let locations = Locations { cgroup_root: options.cgroup_root.clone(), log_dir, kubelet_dir };
    let text = serde_json::to_vec(&locations).unwrap_or_default();
    if let Err(error) = replace_file(&data_dir.join(FILE), &text, 0o644) {
        warn!(%error, "failed to write {FILE}; `quorate purge` will leave cgroups and log links");
    }
}

/// Removes the empty cgroups and dangling log links of a stopped agent whose containers have been
/// removed, and unmounts its CSI volumes. Unless `keep_data` is set, also removes its pods' files,
/// mounts and archived logs. Does blocking I/O.
///
/// # Errors
/// If the pods' files cannot be removed, or a CSI volume cannot be unmounted.
pub fn clean_up_node(data_dir: &Path, keep_data: bool) -> io::Result<()> {
    let text = fs::read(data_dir.join(FILE)).unwrap_or_default();
    let mut kubelet_dir = None;
    if let Ok(locations) = serde_json::from_slice::<Locations>(&text) {
        kubelet_dir = locations.kubelet_dir;
        remove_dangling_log_links(&locations.log_dir);
        // If the cgroup root no longer exists, there is nothing to remove.
        if let Ok(cgroups) = Cgroups::below(locations.cgroup_root.as_deref()) {
            remove_unused_cgroups(&cgroups);
        }
    }
    if !data_dir.exists() {
        return Ok(());
    }
    if !keep_data {
        remove_pod_files(data_dir)?;
        quorate_log_archive::remove_all(data_dir)?;
    }
    let kubelet_dir = KubeletDir::new(kubelet_dir.as_deref(), data_dir);
    csi::unmount_all(&kubelet_dir, data_dir)?;
    quorate_devices::clean_up(kubelet_dir.path());
    Ok(())
}

/// Removes a cluster's containers and networks, and with `volumes` the data of its PVCs. Its agents
/// must be stopped first.
///
/// # Errors
/// If the engine is unreachable or rejects a call. Earlier removals are not rolled back.
pub async fn purge(docker: &str, cluster: &str, volumes: bool) -> Result<Purged, RuntimeError> {
    docker::purge(docker, cluster, volumes, Box::pin(quorate_network::purge(cluster))).await
}
