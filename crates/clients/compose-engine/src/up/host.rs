//! What this machine has of a project's data: directories, and Docker Compose's volumes and containers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_cli::json::{list, text};
use quorate_client::Object;
use quorate_compose::translate::DataGroup;
use serde_json::Value;

use crate::docker::docker;
use crate::nodes::is_local;

const COMPOSE_PROJECT: &str = "com.docker.compose.project";

/// What is at a host path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    File,
    /// A directory that is not empty.
    Directory,
}

/// The machine on which the command runs.
#[derive(Debug, Default)]
pub struct Host {
    /// The nodes that run on it.
    pub nodes: BTreeSet<String>,
    pub paths: BTreeMap<PathBuf, Content>,
    /// Docker's volumes; none if Docker cannot be asked.
    pub volumes: Option<BTreeSet<String>>,
    /// For a volume, a container of Docker Compose that uses it, now or after Docker's next start.
    pub volume_users: BTreeMap<String, String>,
    /// The same for the host paths that the project's containers write to.
    pub path_users: BTreeMap<PathBuf, String>,
    /// The volumes of the project's containers, by service and path in the container.
    pub mounted: BTreeMap<(String, String), String>,
}

impl Host {
    pub async fn survey(project: &str, groups: &[&DataGroup], nodes: &[Object]) -> Self {
        let paths = groups.iter().flat_map(|group| group.directories.keys());
        let mut host = Self {
            nodes: nodes.iter().filter(|n| is_local(n)).map(|node| node.name.clone()).collect(),
            paths: paths.filter_map(|path| Some((path.clone(), content(path)?))).collect(),
            ..Self::default()
        };
        let Some(volumes) = docker(&["volume", "ls", "--quiet"]).await else { return host };
        host.volumes = Some(volumes.lines().map(str::to_owned).collect());
        let filter = format!("label={COMPOSE_PROJECT}");
        let ids =
            docker(&["ps", "--all", "--quiet", "--filter", &filter]).await.unwrap_or_default();
        if !ids.is_empty() {
            let arguments: Vec<&str> =
                ["container", "inspect"].into_iter().chain(ids.lines()).collect();
            let found = docker(&arguments).await.and_then(|all| serde_json::from_str(&all).ok());
            for container in list(&found.unwrap_or_default(), "") {
                host.note_user(project, container);
            }
        }
        host
    }

    fn note_user(&mut self, project: &str, container: &Value) {
        let labels = &container["Config"]["Labels"];
        let restarts = text(container, "/HostConfig/RestartPolicy/Name") == "always";
        // An image that Docker Compose built passes its labels on to a pod's containers.
        let is_pod = labels.get("quorate.dev/pod-uid").is_some();
        let is_first_replica = labels["com.docker.compose.container-number"] == "1"
            && labels["com.docker.compose.oneoff"] != "True";
        if !is_pod && is_first_replica && labels[COMPOSE_PROJECT] == project {
            let service = text(labels, "/com.docker.compose.service");
            self.mounted.extend(list(container, "/Mounts").iter().filter_map(|mount| {
                let key = (service.to_owned(), text(mount, "/Destination").to_owned());
                Some((key, mount["Name"].as_str()?.to_owned()))
            }));
        }
        if is_pod || (container["State"]["Running"] != true && !restarts) {
            return;
        }
        let name = text(container, "/Name").trim_start_matches('/');
        for mount in list(container, "/Mounts") {
            if let Some(volume) = mount["Name"].as_str() {
                self.volume_users.insert(volume.to_owned(), name.to_owned());
            }
            if mount["Type"] == "bind" && mount["RW"] == true && labels[COMPOSE_PROJECT] == project
            {
                self.path_users.insert(text(mount, "/Source").into(), name.to_owned());
            }
        }
    }
}

fn content(path: &Path) -> Option<Content> {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.next().map(|_| Content::Directory),
        // A database makes its directory private.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Some(Content::Directory),
        Err(_) => path.is_file().then_some(Content::File),
    }
}
