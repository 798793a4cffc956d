//! Node and pod operations on the cluster under test: picks a node, deletes a pod, drains,
//! uncordons, and encrypts pod traffic.

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_client::{DeleteOptions, ListOptions, PatchOptions, PatchType};
use quorate_objects::{Typed, node, pod_network};
use quorate_testkit::wait_for;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::{ELECTION_TIMEOUT, Target};

impl Target {
    /// Any process of nodes.
    pub fn any_node(&self, random: &mut StdRng) -> Result<String> {
        self.nodes.choose(random).cloned().context("the cluster has no nodes")
    }

    /// Any node as an object: a process may have many.
    pub async fn any_node_object(&self, random: &mut StdRng) -> Result<String> {
        let nodes: Vec<Node> = self.observer()?.list_as(&ListOptions::default()).await?;
        let node = nodes.choose(random).context("the cluster has no nodes")?;
        node.metadata.name.clone().context("a Node object has no name")
    }

    /// Deletes any pod; says which.
    pub async fn delete_any_pod(&self, random: &mut StdRng) -> Result<String> {
        let client = self.observer()?;
        let pods: Vec<Pod> = client.list_as(&ListOptions::default()).await?;
        let pod = &pods.choose(random).context("there are no pods")?.metadata;
        let (namespace, name) = (pod.namespace.as_deref(), pod.name.as_deref());
        let (namespace, name) = (namespace.unwrap_or_default(), name.unwrap_or_default());
        let options = DeleteOptions::default();
        client.delete(<Pod as Typed>::kind(), namespace, name, &options).await?;
        Ok(format!("{namespace}/{name}"))
    }

    /// Empties a node as an operator does, as far as that goes in a few seconds.
    ///
    /// # Errors
    /// When pods may still be placed there.
    pub async fn drain(&self, node: &str) -> Result<()> {
        let flags = ["--ignore-daemonsets", "--force", "--delete-emptydir-data", "--timeout", "5s"];
        let args = [&["drain", node][..], &flags].concat();
        let output = self.cluster().quorate(&args).await?;
        let object: Node = self.observer()?.get_as("", node).await?;
        // A disruption budget may keep pods there: that is no failure of the fault.
        ensure!(object.spec.and_then(|spec| spec.unschedulable) == Some(true), "{output}");
        Ok(())
    }

    /// Turns on the encryption of pod traffic, and waits until every node reports it.
    pub async fn encrypt_traffic(&self) -> Result<()> {
        let cluster = self.cluster();
        cluster.quorate(&["network", "encrypt"]).await?.ok()?;
        let encrypted = cluster.wait("every node encrypts pod traffic", async || {
            let nodes: Vec<Node> = self.observer()?.list_as(&ListOptions::default()).await?;
            for object in &nodes {
                let condition = node::condition(object, pod_network::ENCRYPTED);
                ensure!(condition.is_some_and(|one| one.status == "True"), "{condition:?}");
            }
            Ok(())
        });
        encrypted.await
    }

    /// Lets a node be used again.
    pub async fn uncordon(&self, node: &str) -> Result<()> {
        let patch = serde_json::json!({"spec": {"unschedulable": null}});
        let (kind, options) = (<Node as Typed>::kind(), PatchOptions::default());
        wait_for(&format!("{node} is uncordoned"), ELECTION_TIMEOUT, async || {
            let client = self.observer()?;
            client.patch(kind, "", node, PatchType::Merge, &patch, &options).await?;
            Ok(())
        })
        .await
        .map(drop)
    }
}
