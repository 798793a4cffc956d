use quorate_objects::{kinds, storage, volume_access};
use serde_json::{Value, json};

use crate::fake::{Cluster, bare_pod, manifest, merged};

fn claim(name: &str, more: &Value) -> Value {
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    manifest(&kinds::PERSISTENT_VOLUME_CLAIM, name, json!({"spec": merged(spec, more)}))
}

fn class(name: &str, provisioner: &str, reclaim: &str, default: bool) -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": name, "annotations": {(storage::DEFAULT_CLASS): default.to_string()}},
        "provisioner": provisioner, "reclaimPolicy": reclaim,
    })
}

fn pod_with(name: &str, volume: &Value) -> Value {
    let mut pod = bare_pod(name, "a");
    pod["spec"]["volumes"] = json!([volume]);
    pod["spec"]["volumes"][0]["name"] = json!("data");
    pod
}

fn static_volume(name: &str, class: &str, size: &str, more: &Value) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size},
        "storageClassName": class, "hostPath": {"path": "/x"}});
    manifest(&kinds::PERSISTENT_VOLUME, name, json!({"spec": merged(spec, more)}))
}

fn phase(cluster: &Cluster, claim: &str) -> Option<String> {
    let claim = cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, claim)?;
    claim["status"]["phase"].as_str().map(str::to_owned)
}

fn volumes(cluster: &Cluster) -> Vec<Value> {
    cluster.list(&kinds::PERSISTENT_VOLUME)
}

fn node_of(cluster: &Cluster, pod: &str) -> Option<String> {
    let pod = cluster.get(&kinds::POD, pod)?;
    (pod["status"]["phase"] == json!("Running"))
        .then(|| pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned())
}

fn said(cluster: &Cluster, reason: &str) -> Option<String> {
    let events = cluster.list(&kinds::EVENT);
    let event = events.iter().find(|event| event["reason"] == json!(reason))?;
    event["message"].as_str().map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pvc_is_provisioned_on_first_consumer_node() {
    let (cluster, leader) = Cluster::running(3).await;
    cluster.create(claim("data", &json!({}))).await;
    cluster.until("it waits", |c| said(c, "WaitForFirstConsumer").is_some()).await;
    let uses = json!({"persistentVolumeClaim": {"claimName": "data"}});
    cluster.create(pod_with("one", &uses)).await;
    cluster.until("it runs", |c| node_of(c, "one").is_some()).await;
    cluster.until("it is bound", |c| phase(c, "data").as_deref() == Some("Bound")).await;
    cluster.until("so is the volume", |c| volumes(c)[0]["status"]["phase"] == "Bound").await;
    let node = node_of(&cluster, "one").unwrap();
    let volume = &volumes(&cluster)[0];
    assert_eq!(volume["spec"]["csi"]["volumeAttributes"]["node"], json!(node));
    let status = cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, "data").unwrap()["status"].clone();
    assert_eq!(status["capacity"]["storage"], json!("1Gi"));
    assert_eq!(status["accessModes"], json!(["ReadWriteOnce"]));
    for round in 0..3 {
        cluster.force_delete(&kinds::POD, "one").await;
        cluster.until("it is gone", |c| c.get(&kinds::POD, "one").is_none()).await;
        cluster.create(pod_with("one", &uses)).await;
        cluster.until("it runs again", |c| node_of(c, "one").is_some()).await;
        assert_eq!(node_of(&cluster, "one").unwrap(), node, "round {round}");
    }

    // A deleted PVC stays while a pod uses it. Then the PVC, its PV and the data are deleted.
    cluster.force_delete(&kinds::PERSISTENT_VOLUME_CLAIM, "data").await;
    let marked = |c: &Cluster| {
        let claim = c.get(&kinds::PERSISTENT_VOLUME_CLAIM, "data").expect("it is used");
        claim["metadata"]["deletionTimestamp"].is_string()
    };
    cluster.until("it is marked", marked).await;
    cluster.force_delete(&kinds::POD, "one").await;
    cluster.until("the claim is gone", |c| phase(c, "data").is_none()).await;
    cluster.until("the volume is gone", |c| volumes(c).is_empty()).await;
    assert_eq!(cluster.removed_data.lock().len(), 1);
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn immediate_binding_with_retain_keeps_data() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.create(class("kept", storage::PROVISIONER, "Retain", false)).await;
    cluster.create(claim("data", &json!({"storageClassName": "kept"}))).await;
    cluster.until("it is bound", |c| phase(c, "data").as_deref() == Some("Bound")).await;
    cluster.force_delete(&kinds::PERSISTENT_VOLUME_CLAIM, "data").await;
    let released = |c: &Cluster| volumes(c)[0]["status"]["phase"] == json!("Released");
    cluster.until("the volume is released", released).await;
    let name = volumes(&cluster)[0]["metadata"]["name"].as_str().unwrap().to_owned();
    cluster.force_delete(&kinds::PERSISTENT_VOLUME, &name).await;
    cluster.until("the volume is gone", |c| volumes(c).is_empty()).await;
    assert!(cluster.removed_data.lock().is_empty(), "its data stays");

    // A PV whose node was deleted does not wait for its data to be removed.
    cluster.create(class("fast", storage::PROVISIONER, "Delete", false)).await;
    cluster.create(claim("lost", &json!({"storageClassName": "fast"}))).await;
    cluster.until("it is bound", |c| phase(c, "lost").as_deref() == Some("Bound")).await;
    cluster.silence(&["n1"], true);
    cluster.force_delete(&kinds::NODE, "n1").await;
    cluster.force_delete(&kinds::PERSISTENT_VOLUME_CLAIM, "lost").await;
    cluster.until("the volume is gone", |c| volumes(c).is_empty()).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unprovisionable_pvc_reports_reason() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.create(claim("shared", &json!({"accessModes": ["ReadWriteMany"]}))).await;
    cluster.until("it says so", |c| said(c, "ProvisioningFailed").is_some()).await;
    assert!(said(&cluster, "ProvisioningFailed").unwrap().contains("use ReadWriteOnce"));
    let uses = json!({"persistentVolumeClaim": {"claimName": "shared"}});
    cluster.create(pod_with("waits", &uses)).await;
    let why = |c: &Cluster| c.status(&kinds::POD, "waits")["conditions"][0]["message"].to_string();
    cluster.until("its pod says so", |c| why(c).contains("use ReadWriteOnce")).await;
    cluster.create(claim("foreign", &json!({"storageClassName": "none"}))).await;
    let missing = |c: &Cluster| {
        let events = c.list(&kinds::EVENT);
        events.iter().any(|event| event["message"].to_string().contains("\\\"none\\\" not found"))
    };
    cluster.until("its class is missed", missing).await;
    cluster.create(class("none", "example.com/disk", "Delete", false)).await;
    cluster.until("others have to", |c| said(c, "ExternalProvisioning").is_some()).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn binds_smallest_matching_pv() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.create(class("slow", storage::NO_PROVISIONER, "Retain", false)).await;
    for (name, size) in [("small", "1Mi"), ("large", "9Gi"), ("right", "2Gi")] {
        cluster.create(static_volume(name, "slow", size, &json!({}))).await;
    }
    cluster.create(claim("a", &json!({"storageClassName": "slow"}))).await;
    cluster.until("it is bound", |c| phase(c, "a").as_deref() == Some("Bound")).await;
    let bound = |name: &str| {
        let claim = cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, name).unwrap();
        claim["spec"]["volumeName"].as_str().unwrap_or_default().to_owned()
    };
    assert_eq!(bound("a"), "right");
    cluster.create(claim("b", &json!({"storageClassName": "slow", "volumeName": "right"}))).await;
    let taken = |c: &Cluster| said(c, "FailedBinding").is_some_and(|m| m.contains("already bound"));
    cluster.until("it is refused", taken).await;
    // This PV is reserved for a PVC that is created later.
    let meant = json!({"claimRef": {"namespace": "default", "name": "c"}});
    cluster.create(static_volume("meant", "slow", "1Gi", &meant)).await;
    cluster.create(claim("d", &json!({"storageClassName": "slow"}))).await;
    cluster.until("it is bound", |c| phase(c, "d").as_deref() == Some("Bound")).await;
    assert_eq!(bound("d"), "large");
    cluster.create(claim("c", &json!({"storageClassName": "slow"}))).await;
    cluster.until("it is bound", |c| phase(c, "c").as_deref() == Some("Bound")).await;
    assert_eq!(bound("c"), "meant");
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ephemeral_pvc_follows_pod_lifecycle() {
    let (cluster, leader) = Cluster::running(1).await;
    let brings = json!({"ephemeral": {"volumeClaimTemplate": {"spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}}});
    cluster.create(pod_with("one", &brings)).await;
    cluster.until("it runs", |c| node_of(c, "one").is_some()).await;
    cluster.until("it is bound", |c| phase(c, "one-data").as_deref() == Some("Bound")).await;
    cluster.force_delete(&kinds::POD, "one").await;
    cluster.until("the claim is gone", |c| phase(c, "one-data").is_none()).await;
    cluster.until("the volume is gone", |c| volumes(c).is_empty()).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_class_is_assigned_retroactively() {
    let (cluster, leader) = Cluster::running(1).await;
    let demote = |class: &mut Value| class["metadata"]["annotations"] = json!({});
    cluster.change(&kinds::STORAGE_CLASS, storage::LOCAL_CLASS, demote).await;
    cluster.create(claim("data", &json!({}))).await;
    cluster.until("it says so", |c| said(c, "FailedBinding").is_some()).await;
    cluster.create(class("mine", storage::PROVISIONER, "Delete", true)).await;
    cluster.until("it is bound", |c| phase(c, "data").as_deref() == Some("Bound")).await;
    let claim = cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, "data").unwrap();
    assert_eq!(claim["spec"]["storageClassName"], json!("mine"));
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn staging_pvc_takes_no_existing_pv() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.create(class("mine", storage::PROVISIONER, "Delete", false)).await;
    cluster.create(static_volume("filled", "mine", "1Gi", &json!({}))).await;
    let mut staging = claim("staging", &json!({"storageClassName": "mine"}));
    staging["metadata"]["labels"] = json!({volume_access::OPERATION_LABEL: "move"});
    cluster.create(staging).await;
    cluster.until("it is bound", |c| phase(c, "staging").as_deref() == Some("Bound")).await;
    assert_eq!(volumes(&cluster).len(), 2, "it has a new PV");
    leader.stop().await.unwrap();
}

const DRIVER: &str = "disk.example.com";

fn csi_volume(claim: &str, uid: &Value) -> Value {
    let more = json!({
        "hostPath": null, "csi": {"driver": DRIVER, "volumeHandle": "h"},
        "persistentVolumeReclaimPolicy": "Delete",
        "claimRef": {"namespace": "default", "name": claim, "uid": uid},
    });
    static_volume("v", "disk", "1Gi", &more)
}

/// Creates the PV that an external provisioner would create for the PVC `data`.
async fn provision(cluster: &Cluster) {
    let claim = cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, "data").unwrap();
    let mut volume = csi_volume("data", &claim["metadata"]["uid"]);
    volume["metadata"]["finalizers"] = json!(["example.com/provisioner"]);
    cluster.create(volume).await;
    cluster.until("it is bound", |c| phase(c, "data").as_deref() == Some("Bound")).await;
}

fn annotation(cluster: &Cluster, key: &str) -> Value {
    let claim = cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, "data").unwrap();
    claim["metadata"]["annotations"][key].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_waits_for_external_provisioner() {
    let (cluster, leader) = Cluster::running(2).await;
    let mut disk = class("disk", "example.com/directories", "Delete", false);
    disk["volumeBindingMode"] = json!("WaitForFirstConsumer");
    cluster.create(disk).await;
    cluster.create(claim("data", &json!({"storageClassName": "disk"}))).await;
    cluster.create(pod_with("one", &json!({"persistentVolumeClaim": {"claimName": "data"}}))).await;
    let waits = |c: &Cluster| {
        c.status(&kinds::POD, "one")["conditions"][0]["reason"] == "VolumeProvisioning"
            && annotation(c, storage::STORAGE_PROVISIONER[0]) == "example.com/directories"
    };
    cluster.until("the pod waits for the provisioner", waits).await;
    let first = annotation(&cluster, storage::SELECTED_NODE);
    let reject = |claim: &mut Value| {
        claim["metadata"]["annotations"].as_object_mut().unwrap().remove(storage::SELECTED_NODE);
    };
    cluster.change(&kinds::PERSISTENT_VOLUME_CLAIM, "data", reject).await;
    let moved = |c: &Cluster| {
        let selected = annotation(c, storage::SELECTED_NODE);
        selected.is_string() && selected != first
    };
    cluster.until("the other node is selected", moved).await;
    assert!(cluster.get(&kinds::POD, "one").unwrap()["spec"]["nodeName"].is_null());
    let reserved = json!({"claimRef": {"namespace": "default", "name": "data"}});
    cluster.create(static_volume("v", "disk", "1Gi", &reserved)).await;
    cluster.until("it runs", |c| node_of(c, "one").is_some()).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn csi_volume_is_left_to_its_sidecars() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.create(class("disk", DRIVER, "Delete", false)).await;
    cluster.create(claim("data", &json!({"storageClassName": "disk"}))).await;
    let asked = |c: &Cluster| annotation(c, storage::STORAGE_PROVISIONER[0]) == DRIVER;
    cluster.until("the provisioner is asked", asked).await;
    provision(&cluster).await;

    // The binder copies the access modes, but not the size of a half-finished expansion.
    let expand = |volume: &mut Value| {
        volume["spec"]["capacity"]["storage"] = json!("2Gi");
        volume["spec"]["accessModes"] = json!(["ReadWriteOnce", "ReadOnlyMany"]);
    };
    cluster.change(&kinds::PERSISTENT_VOLUME, "v", expand).await;
    let status = |c: &Cluster| c.status(&kinds::PERSISTENT_VOLUME_CLAIM, "data");
    cluster.until("the binder has run", |c| status(c)["accessModes"][1].is_string()).await;
    assert_eq!(status(&cluster)["capacity"]["storage"], "1Gi");

    // A PV that is deleted before its PVC is released all the same.
    cluster.force_delete(&kinds::PERSISTENT_VOLUME, "v").await;
    cluster.force_delete(&kinds::PERSISTENT_VOLUME_CLAIM, "data").await;
    let released = |c: &Cluster| {
        let volume = &volumes(c)[0];
        volume["status"]["phase"] == "Released"
            && volume["metadata"]["finalizers"] == json!(["example.com/provisioner"])
    };
    cluster.until("only the provisioner holds it", released).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pvc_with_data_source_takes_no_empty_pv() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.create(class("disk", DRIVER, "Delete", false)).await;
    cluster.create(static_volume("empty", "disk", "1Gi", &json!({}))).await;
    let source = json!({"kind": "PersistentVolumeClaim", "name": "original"});
    cluster.create(claim("data", &json!({"storageClassName": "disk", "dataSource": source}))).await;
    let asked = |c: &Cluster| annotation(c, storage::STORAGE_PROVISIONER[0]) == DRIVER;
    cluster.until("the provisioner is asked", asked).await;
    provision(&cluster).await;

    // A populator hands the PV to another PVC.
    let hand_over = |volume: &mut Value| {
        volume["spec"]["claimRef"] = json!({"namespace": "default", "name": "other"});
    };
    cluster.change(&kinds::PERSISTENT_VOLUME, "v", hand_over).await;
    cluster.until("the PVC is lost", |c| phase(c, "data").as_deref() == Some("Lost")).await;
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upgrade_does_not_release_failed_pv() {
    let cluster = Cluster::new(1).await;
    cluster.create(csi_volume("gone", &json!("gone"))).await;
    cluster.set_status(&kinds::PERSISTENT_VOLUME, "v", "phase", json!("Failed")).await;
    let leader = cluster.lead();
    let message = |c: &Cluster| volumes(c)[0]["status"]["message"].to_string();
    cluster.until("it says how to delete it", |c| message(c).contains("its data is kept")).await;
    assert_eq!(volumes(&cluster)[0]["status"]["phase"], "Failed");
    leader.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mounted_csi_volume_is_not_released() {
    let (cluster, leader) = Cluster::running(1).await;
    cluster.create(class("disk", DRIVER, "Delete", false)).await;
    cluster.create(claim("data", &json!({"storageClassName": "disk"}))).await;
    provision(&cluster).await;
    let report = |in_use: Value| cluster.set_status(&kinds::NODE, "n1", "volumesInUse", in_use);
    report(json!([format!("kubernetes.io/csi/{DRIVER}^h")])).await;
    cluster.force_delete(&kinds::PERSISTENT_VOLUME_CLAIM, "data").await;
    let status = |c: &Cluster| volumes(c)[0]["status"].clone();
    cluster.until("it waits", |c| status(c)["message"].to_string().contains("to unmount")).await;
    assert_ne!(status(&cluster)["phase"], "Released");
    report(Value::Null).await;
    cluster.until("it is released", |c| status(c)["phase"] == "Released").await;
    leader.stop().await.unwrap();
}
