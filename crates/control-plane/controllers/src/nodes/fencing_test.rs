use quorate_objects::{Kind, csi};
use serde_json::{Value, json};

use super::*;
use crate::fake::{self, Cluster};

const WAIT: Duration = Duration::from_secs(15);
const SECOND: Duration = Duration::from_secs(1);

/// A cluster without agents, whose node n1 is not Ready and has the PVC `data` and the pod `db`.
async fn cluster_with(features: &[&str], change: impl FnOnce(&mut Value)) -> (Cluster, Fencing) {
    let cluster = Cluster::new(0).await;
    for name in ["n1", "n2"] {
        cluster.create(fake::node(name)).await;
    }
    cluster.set_status(&kinds::NODE, "n1", "declaredFeatures", json!(["QuorateFencing"])).await;
    let claim = fake::stateful_set("db", 1, "a")["spec"]["volumeClaimTemplates"][0].take();
    cluster.add(&kinds::PERSISTENT_VOLUME_CLAIM, "data", claim).await;
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "1",
        "controller": true});
    let mut object = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "db", "namespace": "default", "ownerReferences": [owner],
            "annotations": {"quorate.dev/fencing": "true"}},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "a"}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]},
    });
    change(&mut object);
    cluster.create(object).await;
    cluster.set_status(&kinds::NODE, "n1", "declaredFeatures", json!(features)).await;
    let fencing = Fencing::new(cluster.context());
    (cluster, fencing)
}

async fn recover(cluster: &Cluster) {
    let conditions = json!([{"type": "Ready", "status": "True"}]);
    cluster.set_status(&kinds::NODE, "n1", "conditions", conditions).await;
}

/// Moves the clock forward, and reconciles an object.
async fn after(time: Duration, fencing: &Fencing, kind: &'static Kind, name: &str) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
    let key = Key { kind, namespace: "default".into(), name: name.into() };
    fencing.reconcile(&key).await.unwrap();
    fencing.context.registry().sync_cache(Default::default()).await.unwrap();
}

fn is_marked(fencing: &Fencing) -> bool {
    let claim = fencing.context.get::<PersistentVolumeClaim>("default", "data").unwrap();
    fencing::was_fenced_on(&claim.metadata, "n1")
}

#[tokio::test]
async fn deletes_a_pod_after_lease_and_margin() {
    let (cluster, fencing) = cluster_with(&["QuorateFencing"], |_| ()).await;
    after(WAIT / 2, &fencing, &kinds::POD, "db").await;
    cluster.registry.fencing_leases().renew("n1", cluster.term());
    after(WAIT - MARGIN + SECOND, &fencing, &kinds::POD, "db").await;
    assert!(cluster.get(&kinds::POD, "db").is_some() && !is_marked(&fencing));
    after(MARGIN, &fencing, &kinds::POD, "db").await;
    assert!(cluster.get(&kinds::POD, "db").is_none());

    after(SECOND, &fencing, &kinds::PERSISTENT_VOLUME_CLAIM, "data").await;
    assert!(is_marked(&fencing));
    recover(&cluster).await;
    after(SECOND, &fencing, &kinds::PERSISTENT_VOLUME_CLAIM, "data").await;
    assert!(!is_marked(&fencing));
}

#[tokio::test]
async fn ready_node_loses_only_a_revoked_pod() {
    let (cluster, fencing) = cluster_with(&["QuorateFencing"], |_| ()).await;
    recover(&cluster).await;
    after(WAIT * 2, &fencing, &kinds::POD, "db").await;
    let object = cluster.get(&kinds::POD, "db").unwrap();
    let uid = object["metadata"]["uid"].as_str().unwrap();
    let leases = cluster.registry.fencing_leases();
    leases.revoke("n1", uid, WAIT, cluster.term(), fencing.begun).unwrap();
    after(SECOND, &fencing, &kinds::POD, "db").await;
    assert!(cluster.get(&kinds::POD, "db").is_none());
}

#[tokio::test]
async fn keeps_a_pod_whose_agent_has_not_confirmed() {
    let (cluster, fencing) = cluster_with(&["QuorateFencing"], |_| ()).await;
    let node = fencing.context.get::<Node>("", "n1").unwrap();
    let mut object: Pod = serde_json::from_value(cluster.get(&kinds::POD, "db").unwrap()).unwrap();
    object.status = serde_json::from_value(json!({"startTime": "2026-01-01T00:00:00Z"})).unwrap();
    assert_eq!(replaced_after(&fencing.context, &object, &node), None);
    for (status, expected) in [("False", None), ("True", Some(WAIT))] {
        pod::set_condition(&mut object, fencing::CONDITION, status, None, None);
        assert_eq!(replaced_after(&fencing.context, &object, &node), expected);
    }
}

#[tokio::test]
async fn reports_a_pod_that_it_cannot_move() {
    type Change = fn(&mut Value);
    let orphan: Change = |pod| pod["metadata"]["ownerReferences"] = json!([]);
    let tolerate: Change = |pod| pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    let pin: Change = |pod| pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "n1"});
    for (feature, change, why) in [
        ("QuorateFencing", orphan, "no controller"),
        ("QuorateFencing", tolerate, "it tolerates"),
        ("QuorateFencing", pin, "no other node"),
        ("QuorateDevices", |_| (), "does not support fencing"),
    ] {
        let (_cluster, fencing) = cluster_with(&[feature], change).await;
        after(WAIT * 2, &fencing, &kinds::POD, "db").await;
        let object = fencing.context.get::<Pod>("default", "db").unwrap();
        let message = pod::condition(&object, FAILOVER_CONDITION).unwrap().message.clone().unwrap();
        assert!(message.contains(why), "{message}");
    }
}

/// Binds the PVC to a CSI volume that n1 has mounted. `finalizers` are those of its attachment, if
/// the driver has attachments.
async fn mount_volume(cluster: &Cluster, fs_type: &str, finalizers: Option<Value>) {
    let source = json!({"driver": "d.io", "volumeHandle": "h", "fsType": fs_type});
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "csi": source});
    cluster.add(&kinds::PERSISTENT_VOLUME, "pv", json!({"spec": spec})).await;
    let bind = |claim: &mut Value| claim["spec"]["volumeName"] = json!("pv");
    cluster.change(&kinds::PERSISTENT_VOLUME_CLAIM, "data", bind).await;
    let spec = json!({"attachRequired": finalizers.is_some()});
    cluster.add(&kinds::CSI_DRIVER, "d.io", json!({"spec": spec})).await;
    if let Some(finalizers) = finalizers {
        let name = csi::attachment_name(&serde_json::from_value(source).unwrap(), "n1");
        let attachment = json!({"metadata": {"finalizers": finalizers},
            "spec": {"attacher": "d.io", "nodeName": "n1", "source": {"persistentVolumeName": "pv"}}});
        cluster.add(&kinds::VOLUME_ATTACHMENT, &name, attachment).await;
        cluster.set_status(&kinds::VOLUME_ATTACHMENT, &name, "attached", json!(true)).await;
    }
    let in_use = json!(["kubernetes.io/csi/d.io^h"]);
    cluster.set_status(&kinds::NODE, "n1", "volumesInUse", in_use).await;
}

#[tokio::test]
async fn moves_only_a_disk_that_can_be_detached() {
    for (fs_type, finalizers, moves) in [
        ("ext4", None, false),
        ("ext4", Some(json!([])), false),
        ("ext4", Some(json!(["external-attacher/d-io"])), true),
        ("nfs", None, true),
    ] {
        let (cluster, fencing) = cluster_with(&["QuorateFencing"], |_| ()).await;
        Box::pin(mount_volume(&cluster, fs_type, finalizers)).await;
        after(WAIT * 2, &fencing, &kinds::POD, "db").await;
        let left = cluster.get(&kinds::POD, "db");
        assert_eq!(left.is_none(), moves, "{left:?}");
        assert!(left.is_none_or(|left| left["status"].to_string().contains("cannot detach")));
    }
}

#[tokio::test]
async fn read_only_mount_does_not_share_a_disk() {
    let read = |pod: &mut Value| {
        pod["spec"]["containers"][0]["volumeMounts"] =
            json!([{"name": "v", "mountPath": "/v", "readOnly": true}]);
    };
    let (cluster, fencing) = cluster_with(&["QuorateFencing"], read).await;
    Box::pin(mount_volume(&cluster, "ext4", Some(json!(["external-attacher/d-io"])))).await;
    let object = fencing.context.get::<Pod>("default", "db").unwrap();
    let expected = Mobility::Exclusive("two nodes cannot share the PVC data".to_owned());
    assert_eq!(mobility::of(&fencing.context, &object), expected);
}
