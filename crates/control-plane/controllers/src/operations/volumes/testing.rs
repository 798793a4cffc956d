//! Test fixture: a fake cluster with one PVC, whose agents run backups and restores.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_objects::volume_backup::task::{Outcome, Task};
use quorate_objects::volume_backup::{Record, SECRET};
use quorate_objects::{kinds, own};
use quorate_registry::remote::{AgentError, Exec, Exited, VolumeAgents};
use serde_json::{Value, json};

use crate::fake::{Cluster, stateful_set};
use crate::{ControllerManager, LeaderOptions};

pub const CLAIM: &str = "data-db-0";

/// Agents whose tasks run until the test gives them an outcome.
#[derive(Default)]
pub struct FakeAgents {
    /// The node, repository and ID of each task.
    pub tasks: Mutex<BTreeSet<(String, String, u32)>>,
    pub outcome: Mutex<Option<Outcome>>,
}

#[async_trait]
impl VolumeAgents for FakeAgents {
    async fn poll(&self, node: &str, task: &Task) -> Result<Option<Outcome>, AgentError> {
        self.tasks.lock().insert((node.to_owned(), task.repository.location(), task.id));
        Ok(self.outcome.lock().clone())
    }

    async fn exec(&self, _: Exec<'_>) -> Result<Exited, AgentError> {
        Err(AgentError::NotConnected)
    }

    async fn join(
        &self,
        _: [Exec<'_>; 2],
        _: &(dyn Fn(u64) + Sync),
    ) -> Result<(Exited, Exited), AgentError> {
        Err(AgentError::NotConnected)
    }
}

impl FakeAgents {
    pub fn succeed(&self) {
        *self.outcome.lock() = Some(Outcome { succeeded: true, ..Outcome::default() });
    }

    pub fn fail(&self, why: &str) {
        *self.outcome.lock() = Some(Outcome { error: Some(why.to_owned()), ..Outcome::default() });
    }

    /// How many tasks they have been given.
    pub fn count(&self) -> usize {
        self.tasks.lock().len()
    }
}

/// Two nodes, a destination, and a running StatefulSet with one PVC.
pub async fn start(options: LeaderOptions) -> (Cluster, ControllerManager, Arc<FakeAgents>) {
    let cluster = Cluster::new(2).await;
    let agents = Arc::new(FakeAgents::default());
    let weak = Arc::downgrade(&agents);
    cluster.registry.set_volume_agents(weak);
    for name in ["n1", "n2"] {
        let features = json!(["QuorateVolumeBackups"]);
        cluster.set_status(&kinds::NODE, name, "declaredFeatures", features).await;
    }
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": SECRET.0, "name": SECRET.1},
        "stringData": {"url": "/backups", "password": "0123456789abcdef"},
    });
    cluster.create(secret).await;
    cluster.create(stateful_set("db", 1, "a")).await;
    let leader = cluster.lead_with(options);
    cluster.until("the pod runs", |c| c.ready() == 1).await;
    (cluster, leader, agents)
}

pub fn claim(cluster: &Cluster) -> Value {
    cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, CLAIM).unwrap()
}

/// The status of the PVC's VolumeBackup.
pub fn record(cluster: &Cluster) -> Record {
    let object = cluster.get(&own::volume_backup::KIND, CLAIM);
    object.map(|it| serde_json::from_value(it["status"].clone()).unwrap()).unwrap_or_default()
}

/// Whether no staging PVC is left.
pub fn is_clean(cluster: &Cluster) -> bool {
    cluster.list(&kinds::PERSISTENT_VOLUME_CLAIM).len() == 1
}

pub fn has_annotation(cluster: &Cluster, name: &str) -> bool {
    claim(cluster)["metadata"]["annotations"][name].is_string()
}

pub fn node_of_pod(cluster: &Cluster) -> Option<String> {
    cluster.get(&kinds::POD, "db-0")?["spec"]["nodeName"].as_str().map(str::to_owned)
}

pub async fn annotate(cluster: &Cluster, name: &str, text: &str) {
    let change = |value: &mut Value| value["metadata"]["annotations"][name] = json!(text);
    cluster.change(&kinds::PERSISTENT_VOLUME_CLAIM, CLAIM, change).await;
}
