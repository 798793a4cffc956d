//! Fake cluster for tests: an in-memory store, a registry, and simulated node agents that mark
//! their pods as running.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use parking_lot::Mutex;
use quorate_objects::{Kind, kinds, pod, storage};
use quorate_registry::{
    Consistency, DeleteOptions, ListOptions, Object, Propagation, Registry, RegistryOptions,
    Subresource, Write, WriteOptions,
};
use quorate_store::{MemoryStore, Store as _};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::api_access::{ApiAccess, SecretToken};
use crate::framework::{Context, Controller};
use crate::{ControllerManager, LeaderOptions};

/// Timeout for waiting on a condition in a test.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// An in-memory cluster.
pub struct Cluster {
    pub store: Arc<MemoryStore>,
    pub registry: Registry,
    pub cancel: CancellationToken,
    /// Nodes whose agents send no heartbeats and do no work.
    dead: Arc<Mutex<HashSet<String>>>,
    /// Pods of these images never become ready.
    pub broken: Arc<Mutex<HashSet<String>>>,
    /// Docker volumes that agents have removed.
    pub removed_data: Arc<Mutex<HashSet<String>>>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

/// Options with short intervals, for tests.
pub fn options() -> LeaderOptions {
    LeaderOptions {
        resync_interval: Duration::from_secs(2),
        job_back_off: Duration::from_millis(50),
        missing_node_grace: Duration::from_secs(1),
        ..LeaderOptions::default()
    }
}

/// [`options`] with API access: the CA is `PEM`, and a token is its account's name.
pub fn options_with_api(urls: fn() -> Vec<String>) -> LeaderOptions {
    let token: SecretToken = Arc::new(|_, account| Box::pin(async move { Ok(account) }));
    let (ca_certificate, urls) = (Arc::new(|| "PEM".to_owned()), Arc::new(urls));
    LeaderOptions { api: Some(ApiAccess { ca_certificate, urls, token }), ..options() }
}

impl Cluster {
    /// Starts a cluster with nodes `n1`, `n2`, … and their fake agents.
    pub async fn new(nodes: usize) -> Self {
        Self::with_options(nodes, RegistryOptions::default()).await
    }

    pub async fn with_options(nodes: usize, options: RegistryOptions) -> Self {
        Self::on_store(MemoryStore::new(), nodes, options).await
    }

    pub async fn on_store(store: Arc<MemoryStore>, nodes: usize, options: RegistryOptions) -> Self {
        let cancel = CancellationToken::new();
        let shared: quorate_store::SharedStore = Arc::clone(&store) as _;
        let registry = Registry::start(shared, options, cancel.clone());
        registry.wait_synced(WAIT_TIMEOUT).await.unwrap();
        registry.ensure_system_objects(None).await.unwrap();
        let (dead, broken, removed_data) = (Arc::default(), Arc::default(), Arc::default());
        let cluster = Self { store, registry, cancel, dead, broken, removed_data };
        for n in 1..=nodes {
            cluster.add_node(&format!("n{n}")).await;
        }
        cluster
    }

    /// Adds a node and starts its fake agent.
    pub async fn add_node(&self, name: &str) {
        self.create(node(name)).await;
        self.spawn_agent(name.to_owned());
    }

    /// A controller's client in the present term.
    pub fn context(&self) -> Arc<Context> {
        Arc::new(Context::new(self.registry.clone(), self.term(), "test"))
    }

    /// Starts all controllers, with [`options`].
    pub fn lead(&self) -> ControllerManager {
        self.lead_with(options())
    }

    pub fn lead_with(&self, options: LeaderOptions) -> ControllerManager {
        ControllerManager::start(self.registry.clone(), self.term(), options)
    }

    /// Starts a cluster and its controllers, and waits until all nodes are Ready. A pod created
    /// earlier might see only one schedulable node.
    pub async fn running(nodes: usize) -> (Self, ControllerManager) {
        let cluster = Self::new(nodes).await;
        let leader = cluster.lead();
        cluster.until("all nodes are ready", |c| c.all_nodes_are("True")).await;
        (cluster, leader)
    }

    /// Whether the Ready condition of every node has this status.
    pub fn all_nodes_are(&self, ready: &str) -> bool {
        self.list(&kinds::NODE).iter().all(|it| it["status"]["conditions"][0]["status"] == ready)
    }

    pub fn term(&self) -> u64 {
        self.store.leadership().borrow().term
    }

    /// Spawns a fake agent task that runs until the cluster is dropped.
    fn spawn_agent(&self, name: String) {
        let (registry, cancel) = (self.registry.clone(), self.cancel.clone());
        let (dead, broken) = (Arc::clone(&self.dead), Arc::clone(&self.broken));
        let removed = Arc::clone(&self.removed_data);
        tokio::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(20));
            loop {
                tokio::select! {
                    () = cancel.cancelled() => return,
                    _ = ticks.tick() => {}
                }
                if heartbeat(&registry, &name, &dead) {
                    let broken = broken.lock().clone();
                    agent_step(&registry, &name, &broken).await;
                    remove_data(&registry, &name, &removed).await;
                }
            }
        });
    }

    /// Stops or resumes the agents of these nodes, all at the same instant.
    pub fn silence(&self, nodes: &[&str], silent: bool) {
        let mut dead = self.dead.lock();
        for node in nodes {
            if silent {
                dead.insert((*node).to_owned());
            } else {
                dead.remove(*node);
            }
        }
        self.registry.heartbeats().record_all(nodes.iter().copied(), Instant::now());
    }

    /// Creates an object and waits until it is in the cache, so that a later cache miss means
    /// deletion.
    pub async fn create(&self, value: Value) -> Arc<Object> {
        let object = self.registry.create(value, &WriteOptions::default()).await.unwrap();
        self.registry.cache().wait(object.revision, WAIT_TIMEOUT).await.unwrap();
        object
    }

    /// Deletes an object, and waits until the cache shows it.
    pub async fn delete(&self, kind: &'static Kind, name: &str, options: DeleteOptions) {
        self.registry.delete(kind, "default", name, &options).await.unwrap();
        self.settle().await;
    }

    pub async fn remove(&self, kind: &'static Kind, name: &str) {
        self.delete(kind, name, DeleteOptions::default()).await;
    }

    pub async fn force_delete(&self, kind: &'static Kind, name: &str) {
        self.delete(kind, name, DeleteOptions { grace_seconds: Some(0), ..Default::default() })
            .await;
    }

    /// Creates the [`manifest`].
    pub async fn add(&self, kind: &'static Kind, name: &str, fields: Value) -> Arc<Object> {
        self.create(manifest(kind, name, fields)).await
    }

    pub async fn delete_with(&self, kind: &'static Kind, name: &str, propagation: Propagation) {
        self.delete(kind, name, DeleteOptions { propagation, ..DeleteOptions::default() }).await;
    }

    /// All objects of a kind in the namespace `default`.
    pub fn list(&self, kind: &'static Kind) -> Vec<Value> {
        let all = self.registry.cache().list(kind, Some("default"));
        all.iter().map(|object| object.value()).collect()
    }

    pub fn get(&self, kind: &'static Kind, name: &str) -> Option<Value> {
        self.registry.cache().get(kind, "default", name).map(|object| object.value())
    }

    /// Null if the object does not exist.
    pub fn status(&self, kind: &'static Kind, name: &str) -> Value {
        self.get(kind, name).unwrap_or_default()["status"].take()
    }

    /// Null if the object does not exist, or has no such condition.
    pub fn condition(&self, kind: &'static Kind, name: &str, type_: &str) -> Value {
        let status = self.status(kind, name);
        let mut all = status["conditions"].as_array().into_iter().flatten();
        all.find(|one| one["type"] == type_).cloned().unwrap_or_default()
    }

    /// Updates an object in the `default` namespace, and waits until the cache shows it.
    pub async fn change(&self, kind: &'static Kind, name: &str, change: impl Fn(&mut Value)) {
        Box::pin(self.update(kind, name, Subresource::Main, change)).await;
    }

    /// [`Cluster::change`] for one field of the status.
    pub async fn set_status(&self, kind: &'static Kind, name: &str, field: &str, value: Value) {
        let change = |object: &mut Value| object["status"][field] = value.clone();
        Box::pin(self.update(kind, name, Subresource::Status, change)).await;
    }

    async fn update(
        &self,
        kind: &'static Kind,
        name: &str,
        part: Subresource,
        change: impl Fn(&mut Value),
    ) {
        loop {
            let object = self.registry.get(kind, "default", name, Consistency::Linearizable).await;
            let (mut value, options) = (object.unwrap().value(), WriteOptions::default());
            change(&mut value);
            match self.registry.replace(value, part, &options).await {
                Ok(_) => return self.settle().await,
                Err(error) => assert!(error.is_conflict(), "{error}"),
            }
        }
    }

    /// Reconciles all keys of a controller once, each with a current cache.
    pub async fn resync(&self, controller: &dyn Controller) {
        self.settle().await;
        for key in controller.all_keys() {
            controller.reconcile(&key).await.unwrap();
            self.settle().await;
        }
    }

    pub async fn scale(&self, deployment: &str, replicas: i64) {
        let scale = |value: &mut Value| value["spec"]["replicas"] = json!(replicas);
        self.change(&kinds::DEPLOYMENT, deployment, scale).await;
    }

    pub async fn set_image(&self, kind: &'static Kind, name: &str, image: &str) {
        self.change(kind, name, |value| {
            value["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
        })
        .await;
    }

    /// Pods that are neither terminated nor terminating.
    pub fn active(&self) -> Vec<Arc<Pod>> {
        let pods = self.registry.cache().list(&kinds::POD, None);
        let pods = pods.iter().map(|object| object.typed::<Pod>().unwrap());
        pods.filter(|pod| pod::is_active(pod)).collect()
    }

    /// The number of active pods that are ready.
    pub fn ready(&self) -> usize {
        self.active().iter().filter(|pod| pod::is_ready(pod)).count()
    }

    /// Waits until the condition holds, rechecking on every cache change. Panics on timeout.
    pub async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let mut revision = self.registry.cache().subscribe();
        let wait = async {
            while !condition(self) {
                // Also poll, because some conditions change without a write.
                let _ = tokio::time::timeout(Duration::from_millis(50), revision.changed()).await;
            }
        };
        if tokio::time::timeout(WAIT_TIMEOUT, wait).await.is_err() {
            panic!("not reached: {what}; pods:\n{}", self.dump());
        }
    }

    pub fn dump(&self) -> String {
        let pods = self.registry.cache().list(&kinds::POD, None);
        let lines = pods.iter().map(|object| {
            let pod = object.typed::<Pod>().unwrap();
            let (node, phase) = (pod::node_name(&pod), pod::phase(&pod));
            let (ready, gone) = (pod::is_ready(&pod), pod::is_deleting(&pod));
            let why = pod::condition(&pod, "PodScheduled").and_then(|c| c.message.clone());
            let name = object.name();
            format!("{name} node {node:?} {phase} ready {ready} deleting {gone} {why:?}\n")
        });
        lines.collect()
    }

    /// Waits until the cache has caught up with the store.
    pub async fn settle(&self) {
        let all = ListOptions::default();
        let consistency = Consistency::Linearizable;
        self.registry.list(&kinds::POD, None, &all, consistency).await.unwrap();
    }
}

/// Records a heartbeat unless the node is in `dead`. Returns whether it was recorded.
///
/// The heartbeat is dated ahead, so that a test that is short of CPU loses no node by accident.
/// [`Cluster::silence`] resets the date.
fn heartbeat(registry: &Registry, node: &str, dead: &Mutex<HashSet<String>>) -> bool {
    let dead = dead.lock();
    let heard = !dead.contains(node);
    if heard {
        registry.heartbeats().record_all([node], Instant::now() + WAIT_TIMEOUT);
    }
    heard
}

/// Simulates deleting the data of the node's terminating PVs, and removes their data finalizer.
async fn remove_data(registry: &Registry, node: &str, removed: &Mutex<HashSet<String>>) {
    for object in registry.cache().list(&kinds::PERSISTENT_VOLUME, None) {
        let volume = object.typed::<PersistentVolume>().unwrap();
        let Some(data) = storage::data_to_remove(&volume).filter(|data| data.node == node) else {
            continue;
        };
        let change = |volume: &mut PersistentVolume| {
            let list = volume.metadata.finalizers.get_or_insert_default();
            list.retain(|one| one != storage::DATA_FINALIZER);
            true
        };
        // Like a real agent, delete the data before removing the finalizer. Both steps are
        // idempotent.
        removed.lock().insert(data.name.to_owned());
        let (kind, options) = (&kinds::PERSISTENT_VOLUME, WriteOptions::default());
        let _ = registry.modify(kind, "", object.name(), &options, change).await;
    }
}

/// Marks the node's pending pods Running and Ready, and finishes deleting its terminating pods.
pub async fn agent_step(registry: &Registry, node: &str, broken: &HashSet<String>) {
    let mut writes = Vec::new();
    for object in registry.cache().pods_on(node) {
        let pod = object.typed::<Pod>().unwrap();
        if pod::is_deleting(&pod) {
            let uid = Some(object.uid().to_owned());
            let options = DeleteOptions { uid, grace_seconds: Some(0), ..Default::default() };
            let (namespace, name) = (object.namespace().to_owned(), object.name().to_owned());
            writes.push(Write::Delete { kind: &kinds::POD, namespace, name, options });
        } else if pod::phase(&pod) == "Running" && ends(&pod).is_some() {
            let mut status = serde_json::to_value(&pod.status).unwrap();
            status["phase"] = json!(if ends(&pod) == Some(0) { "Succeeded" } else { "Failed" });
            let now = quorate_objects::time::now();
            let state = json!({"terminated": {"exitCode": ends(&pod), "finishedAt": now}});
            status["containerStatuses"] = json!([{"name": "c", "image": "", "imageID": "",
                "ready": false, "restartCount": 0, "state": state}]);
            writes.push(pod_status(&object, &status));
        } else if pod::phase(&pod) == "Pending" {
            let ready = !broken.contains(image(&pod));
            let mut pod = Pod::clone(&pod);
            pod::set_condition(&mut pod, "Ready", if ready { "True" } else { "False" }, None, None);
            let mut status = serde_json::to_value(pod.status).unwrap();
            status["phase"] = json!("Running");
            status["podIP"] = json!(format!("10.144.0.{}", 1 + object.revision % 250));
            writes.push(pod_status(&object, &status));
        }
    }
    if !writes.is_empty() {
        // Failed writes are retried in the next step.
        registry.write_batch(writes, None).await;
    }
}

fn pod_status(pod: &Object, status: &Value) -> Write {
    Write::PodStatus {
        node: pod.field("spec.nodeName").unwrap_or_default().to_owned(),
        namespace: pod.namespace().to_owned(),
        name: pod.name().to_owned(),
        uid: pod.uid().to_owned(),
        status: status.to_string().into(),
    }
}

/// The exit code of a pod with an image such as `exits:3`. Other pods run forever.
fn ends(pod: &Pod) -> Option<i32> {
    image(pod).strip_prefix("exits:")?.parse().ok()
}

/// The image of the first container.
pub fn image(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.containers[0].image.as_deref()).unwrap_or_default()
}

pub fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// `object` with the fields of `more`.
pub fn merged(mut object: Value, more: &Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

/// An object with these `fields`, in the namespace `default` if its kind has namespaces.
pub fn manifest(kind: &Kind, name: &str, mut fields: Value) -> Value {
    (fields["apiVersion"], fields["kind"]) = (json!(kind.api_version()), json!(kind.kind));
    fields["metadata"]["name"] = json!(name);
    if kind.namespaced {
        fields["metadata"]["namespace"] = json!("default");
    }
    fields
}

/// A minimal Node manifest.
pub fn node(name: &str) -> Value {
    let metadata = json!({"labels": {"kubernetes.io/hostname": name}});
    manifest(&kinds::NODE, name, json!({"metadata": metadata, "status": {}}))
}

/// A pod without an owner, labelled `app=NAME`.
pub fn bare_pod(name: &str, image: &str) -> Value {
    manifest(&kinds::POD, name, template(name, image))
}

/// A Deployment of pods that are labelled `app=NAME`.
pub fn deployment(name: &str, replicas: i64, image: &str) -> Value {
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}},
        "template": template(name, image)});
    manifest(&kinds::DEPLOYMENT, name, json!({"spec": spec}))
}

pub fn replica_set(name: &str, replicas: i64) -> Value {
    manifest(&kinds::REPLICA_SET, name, deployment(name, replicas, "a"))
}

/// A template of pods that are labelled `app=NAME`.
pub fn template(name: &str, image: &str) -> Value {
    json!({
        "metadata": {"labels": {"app": name}},
        "spec": {"containers": [{"name": "c", "image": image}]},
    })
}

/// A StatefulSet with one PVC per pod.
pub fn stateful_set(name: &str, replicas: i64, image: &str) -> Value {
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    let spec = json!({"replicas": replicas, "serviceName": name,
        "selector": {"matchLabels": {"app": name}},
        "template": template(name, image), "volumeClaimTemplates": [claim]});
    manifest(&kinds::STATEFUL_SET, name, json!({"spec": spec}))
}

pub fn daemon_set(name: &str, image: &str) -> Value {
    let spec =
        json!({"selector": {"matchLabels": {"app": name}}, "template": template(name, image)});
    manifest(&kinds::DAEMON_SET, name, json!({"spec": spec}))
}

/// A Job; `spec` is merged into its spec.
pub fn job(name: &str, image: &str, spec: &Value) -> Value {
    let mut template = template(name, image);
    template["spec"]["restartPolicy"] = json!("Never");
    manifest(&kinds::JOB, name, json!({"spec": merged(json!({"template": template}), spec)}))
}
