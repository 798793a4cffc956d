//! Tests of the attach/detach controller. They reconcile step by step, and play the agents and the
//! attacher themselves.

use quorate_objects::node::OUT_OF_SERVICE;
use quorate_objects::{Kind, fencing, kinds, storage};
use serde_json::{Value, json};

use super::Attachments;
use crate::fake::{self, Cluster};
use crate::framework::controller::Controller;

const DRIVER: &str = "disk.example.com";
const NOWHERE: [&str; 0] = [];

struct World {
    cluster: Cluster,
    controller: Attachments,
}

impl World {
    /// The ready nodes n1 and n2 with the driver, and the bound PVC `data`.
    async fn new(mode: &str) -> Self {
        let cluster = Cluster::new(0).await;
        let world = Self { controller: Attachments::new(cluster.context()), cluster };
        for name in ["n1", "n2"] {
            world.cluster.create(fake::node(name)).await;
            world.report(name, true, false).await;
            let drivers = json!([{"name": DRIVER, "nodeID": name}]);
            world.create(&kinds::CSI_NODE, name, json!({"drivers": drivers})).await;
        }
        world.bind("data", mode).await;
        world
    }

    async fn create(&self, kind: &'static Kind, name: &str, spec: Value) -> Value {
        self.cluster.add(kind, name, json!({"spec": spec})).await.value()
    }

    /// Creates a PVC and its PV. All PVs have the same handle.
    async fn bind(&self, name: &str, mode: &str) {
        let size = json!({"storage": "1Gi"});
        let spec =
            json!({"accessModes": [mode], "volumeName": name, "resources": {"requests": size}});
        let claim = self.create(&kinds::PERSISTENT_VOLUME_CLAIM, name, spec).await;
        let spec = json!({
            "accessModes": [mode], "capacity": size, "csi": {"driver": DRIVER, "volumeHandle": "h"},
            "claimRef": {"namespace": "default", "name": name, "uid": claim["metadata"]["uid"]},
        });
        self.create(&kinds::PERSISTENT_VOLUME, name, spec).await;
    }

    async fn run(&self, name: &str, node: &str, claim: &str) {
        let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]});
        self.create(&kinds::POD, name, spec).await;
    }

    async fn report(&self, node: &str, ready: bool, in_use: bool) {
        let ready = json!({"type": "Ready", "status": if ready { "True" } else { "Unknown" }});
        let used = Vec::from_iter(in_use.then(|| format!("kubernetes.io/csi/{DRIVER}^h")));
        self.cluster.set_status(&kinds::NODE, node, "conditions", json!([ready])).await;
        self.cluster.set_status(&kinds::NODE, node, "volumesInUse", json!(used)).await;
    }

    fn attachment(&self) -> String {
        self.cluster.registry.cache().list(&kinds::VOLUME_ATTACHMENT, None)[0].name().to_owned()
    }

    /// Reconciles twice, for a detach and an attach. Returns the nodes that have an attachment.
    async fn attached(&self) -> Vec<String> {
        for _ in 0..2 {
            self.cluster.resync(&self.controller).await;
        }
        let all = self.cluster.list(&kinds::VOLUME_ATTACHMENT);
        let node = |one: &Value| one["spec"]["nodeName"].as_str().unwrap().to_owned();
        let mut nodes: Vec<String> = all.iter().map(node).collect();
        nodes.sort();
        nodes
    }

    async fn until_event(&self, text: &str) {
        let has = |event: &Value| event["message"].as_str().is_some_and(|it| it.contains(text));
        self.cluster.until(text, |cluster| cluster.list(&kinds::EVENT).iter().any(has)).await;
    }

    /// The volume is in use on the unreachable n1, whose pod was force-deleted. A pod on n2 waits.
    async fn stranded() -> Self {
        let world = Self::new("ReadWriteOnce").await;
        world.run("old", "n1", "data").await;
        assert_eq!(world.attached().await, ["n1"]);
        world.report("n1", false, true).await;
        world.cluster.force_delete(&kinds::POD, "old").await;
        world.run("new", "n2", "data").await;
        assert_eq!(world.attached().await, ["n1"]);
        world
    }
}

#[tokio::test]
async fn volume_moves_once_the_node_has_unstaged_it() {
    let world = World::stranded().await;
    world.until_event("kubectl taint node n1").await;
    world.report("n1", true, true).await;
    assert_eq!(world.attached().await, ["n1"]);
    world.report("n1", true, false).await;
    assert_eq!(world.attached().await, ["n2"]);
}

#[tokio::test]
async fn out_of_service_node_is_detached_unless_ready() {
    let world = World::stranded().await;
    world.report("n1", true, true).await;
    let taint = |node: &mut Value| {
        node["spec"]["taints"] = json!([{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]);
    };
    world.cluster.change(&kinds::NODE, "n1", taint).await;
    assert_eq!(world.attached().await, ["n1"]);
    world.report("n1", false, true).await;
    assert_eq!(world.attached().await, ["n2"]);
}

#[tokio::test]
async fn deleted_node_is_detached() {
    let world = World::stranded().await;
    world.cluster.force_delete(&kinds::NODE, "n1").await;
    assert_eq!(world.attached().await, ["n2"]);
}

#[tokio::test]
async fn fenced_disk_needs_a_real_detach() {
    let world = World::stranded().await;
    let (kind, name) = (&kinds::VOLUME_ATTACHMENT, world.attachment());
    let (trivial, real) = (json!([]), json!(["external-attacher/disk"]));
    for (fenced_on, finalizers, detached) in
        [("n1", &trivial, false), ("n2", &real, false), ("n1", &real, true)]
    {
        let hold = |one: &mut Value| one["metadata"]["finalizers"] = finalizers.clone();
        world.cluster.change(kind, &name, hold).await;
        let mark = |claim: &mut Value| {
            claim["metadata"]["annotations"][fencing::FENCED_ON] = json!(fenced_on);
        };
        world.cluster.change(&kinds::PERSISTENT_VOLUME_CLAIM, "data", mark).await;
        assert_eq!(world.attached().await, ["n1"]);
        let attachment = world.cluster.get(kind, &name).unwrap();
        assert_eq!(attachment["metadata"]["deletionTimestamp"].is_string(), detached);
    }
}

#[tokio::test]
async fn pending_detach_blocks_other_nodes() {
    let world = World::stranded().await;
    let (kind, name) = (&kinds::VOLUME_ATTACHMENT, world.attachment());
    let hold = |one: &mut Value| one["metadata"]["finalizers"] = json!(["example.com/attacher"]);
    world.cluster.change(kind, &name, hold).await;
    world.report("n1", true, false).await;
    assert_eq!(world.attached().await, ["n1"]);
    assert!(world.cluster.get(kind, &name).unwrap()["metadata"]["deletionTimestamp"].is_string());
    world.cluster.change(kind, &name, |one| one["metadata"]["finalizers"] = json!([])).await;
    assert_eq!(world.attached().await, ["n2"]);
}

#[tokio::test]
async fn only_shared_volumes_attach_twice() {
    for (mode, count) in [("ReadWriteOnce", 1), ("ReadWriteMany", 2)] {
        let world = World::new(mode).await;
        world.bind("alias", mode).await;
        world.run("a", "n1", "data").await;
        world.run("b", "n2", "alias").await;
        assert_eq!(world.attached().await.len(), count, "{mode}");
    }
}

#[tokio::test]
async fn attacher_results_become_pod_events() {
    let world = World::new("ReadWriteOnce").await;
    world.run("a", "n1", "data").await;
    assert_eq!(world.attached().await, ["n1"]);
    let (kind, name) = (&kinds::VOLUME_ATTACHMENT, world.attachment());
    let failed = ("attachError", json!({"message": "no free slot"}), "no free slot");
    world.cluster.set_status(kind, &name, "attached", json!(false)).await;
    for (field, value, event) in [failed, ("attached", json!(true), "succeeded")] {
        world.cluster.set_status(kind, &name, field, value).await;
        world.attached().await;
        world.until_event(event).await;
    }
}

#[tokio::test]
async fn attachment_needs_a_registered_driver_that_attaches() {
    let world = World::new("ReadWriteOnce").await;
    world.cluster.force_delete(&kinds::CSI_NODE, "n1").await;
    world.run("a", "n1", "data").await;
    assert_eq!(world.attached().await, NOWHERE);
    world.until_event("is not registered on node n1").await;
    world.run("b", "n2", "data").await;
    world.report("n2", true, true).await;
    assert_eq!(world.attached().await, ["n2"]);
    world.create(&kinds::CSI_DRIVER, DRIVER, json!({"attachRequired": false})).await;
    assert_eq!(world.attached().await, NOWHERE);
}

#[tokio::test]
async fn docker_volumes_cause_no_work() {
    let cluster = Cluster::new(0).await;
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        "csi": {"driver": storage::PROVISIONER, "volumeHandle": "v"}});
    cluster.add(&kinds::PERSISTENT_VOLUME, "v", json!({"spec": spec})).await;
    assert!(Attachments::new(cluster.context()).all_keys().is_empty());
}
