//! The test driver as a whole: it runs inside the test's process, for every node of a cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::CSINode;
use quorate_client::{DeleteOptions, ListOptions};
use quorate_objects::{Typed, csi};
use quorate_testkit::TestCluster;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::backend::Backend;
use super::plugin::Plugin;
use super::sidecars::Sidecars;

pub(super) struct Driver {
    /// The name of the CSIDriver and its StorageClass, and the label `driver` of its pods and PVCs.
    pub name: String,
    pub backend: Arc<Backend>,
    plugins: BTreeMap<String, Arc<Plugin>>,
    servers: BTreeMap<String, JoinSet<()>>,
    _sidecars: JoinSet<()>,
}

pub(super) fn kubelet_dir(cluster: &TestCluster, node: &str) -> Result<PathBuf> {
    let entry = cluster.file()?.nodes.into_iter().find(|entry| entry.name == node);
    Ok(entry.context("no such node")?.data_dir.join("kubelet"))
}

impl Driver {
    /// Starts the driver, and waits until it is registered on every node.
    pub(super) async fn install(cluster: &TestCluster, name: &str) -> Result<Self> {
        cluster.apply(&manifests(name)).await?;
        let backend = Arc::new(Backend::new()?);
        let (mut plugins, mut servers) = (BTreeMap::new(), BTreeMap::new());
        for node in cluster.file()?.nodes {
            let plugin = Arc::new(Plugin {
                driver: name.to_owned(),
                node: node.name.clone(),
                kubelet_dir: kubelet_dir(cluster, &node.name)?,
                backend: Arc::clone(&backend),
                registered: AtomicBool::new(false),
                hung: watch::Sender::new(false),
                hung_calls: AtomicUsize::new(0),
            });
            servers.insert(node.name.clone(), plugin.serve()?);
            plugins.insert(node.name, plugin);
        }
        let client = cluster.client()?;
        let mut sidecars = JoinSet::new();
        let (driver, shared) = (name.to_owned(), Arc::clone(&backend));
        sidecars.spawn_local(Sidecars { driver, client: client.clone(), backend: shared }.run());
        let driver = Self { name: name.to_owned(), backend, plugins, servers, _sidecars: sidecars };
        for (node, plugin) in &driver.plugins {
            let registered = async || {
                ensure!(plugin.registered.load(Ordering::Relaxed), "the agent has not confirmed");
                let found: CSINode = client.get_as("", node).await?;
                let entry = csi::registration(&found, name).context("not in the CSINode")?;
                ensure!(entry.node_id == format!("id-{node}"), "{entry:?}");
                Ok(())
            };
            cluster.wait(&format!("{name} is registered on {node}"), registered).await?;
        }
        Ok(driver)
    }

    pub(super) fn plugin(&self, node: &str) -> Result<&Arc<Plugin>> {
        self.plugins.get(node).context("no such node")
    }

    pub(super) fn stop_plugin(&mut self, node: &str) {
        self.servers.remove(node);
    }

    pub(super) fn start_plugin(&mut self, node: &str) -> Result<()> {
        let servers = self.plugin(node)?.serve()?;
        self.servers.insert(node.to_owned(), servers);
        Ok(())
    }

    /// The operations that have changed something, in order and separated by commas.
    pub(super) fn history(&self) -> String {
        self.backend.state().history.join(", ")
    }

    /// Deletes the driver's PVCs and pods, and waits until its volumes are gone. Fails if an
    /// operation ever came out of order. Returns the history.
    pub(super) async fn finish(self, cluster: &TestCluster) -> Result<String> {
        let client = cluster.client()?;
        let ours =
            ListOptions { labels: format!("driver={}", self.name), ..ListOptions::default() };
        let options = DeleteOptions::default();
        // The PVCs first: nothing may happen to a volume while its pod runs.
        for claim in client.list_as::<PersistentVolumeClaim>(&ours).await? {
            let name = claim.metadata.name.unwrap_or_default();
            client.delete(PersistentVolumeClaim::kind(), "default", &name, &options).await?;
        }
        for pod in client.list_as::<Pod>(&ours).await? {
            let name = pod.metadata.name.unwrap_or_default();
            client.delete(Pod::kind(), "default", &name, &options).await?;
        }
        let deleted = async || {
            ensure!(client.list_as::<Pod>(&ours).await?.is_empty(), "a pod is left");
            let volumes = client.list_as::<PersistentVolume>(&ListOptions::default()).await?;
            let mut sources = volumes.iter().filter_map(csi::source);
            ensure!(sources.all(|source| source.driver != self.name), "a PV is left");
            ensure!(self.backend.state().volumes.is_empty(), "a volume is left");
            Ok(())
        };
        cluster.wait("the pods and volumes are deleted", deleted).await?;
        let violations = self.backend.state().violations.clone();
        ensure!(violations.is_empty(), "{violations:#?}");
        Ok(self.history())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        for plugin in self.plugins.values() {
            plugin.hung.send_replace(false);
            let _ = fs::remove_file(plugin.registration_socket());
        }
        // Open connections keep the backend alive, so its mounts are removed here.
        let mut state = self.backend.state();
        state.volumes.clear();
        eprintln!("{}: {:?}, violations: {:?}", self.name, state.history, state.violations);
    }
}

fn manifests(name: &str) -> String {
    let driver = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": name},
        "spec": {
            "podInfoOnMount": true, "tokenRequests": [{"audience": "storage"}],
            "volumeLifecycleModes": ["Persistent", "Ephemeral"],
        },
    });
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
        "provisioner": name, "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true,
    });
    let secret = |namespace: &str, call: &str| {
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": namespace, "name": call},
            "stringData": {"password": call},
        })
    };
    let mut items = vec![driver, class, secret("default", "publish")];
    items.extend(["stage", "publish", "expand"].map(|call| secret("kube-system", call)));
    json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()
}
