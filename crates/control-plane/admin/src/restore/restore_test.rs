use quorate_encryption::{ACTIVE_KEY, sealed_with};
use quorate_store::{CommandKind, KeyRange, RegisterRequest, Store as _, WatchRequest};
use serde_json::{Value, json};

use super::testing::{Cluster, changed, object, pod};
use super::*;

#[tokio::test]
async fn objects_roll_back_and_machines_and_credentials_do_not() {
    let cluster = Cluster::new().await;
    let binding = "clusterrolebindings.rbac.authorization.k8s.io/revoked";
    let token = "secrets/kube-system/bootstrap-token-abcdef";
    cluster.put(binding, json!({"metadata": {"labels": {"quorate.dev/user": "eve"}}})).await;
    cluster.put_all(["configmaps/a/deleted", token], |_| object("1")).await;
    cluster.write("app", "old").await;
    let file = cluster.save();
    cluster.delete_all(["configmaps/a/deleted", token, binding, "nodes/n1"]).await;
    cluster
        .put_all(["namespaces/b", "configmaps/b/kube-root-ca.crt", "nodes/n2"], |_| object("2"))
        .await;
    cluster.write("app", "new").await;

    let response = cluster.restore(&file).await.unwrap();
    assert_eq!(changed(&response), ["configmaps", "etcd keys", "namespaces"]);
    assert!(response.warnings[0].ends_with(": revoked"), "{:?}", response.warnings);
    assert_eq!(cluster.read("app").await.unwrap(), "old");
    assert_eq!(cluster.get("configmaps/a/deleted").await, object("1"));
    assert_eq!(cluster.get("nodes/n2").await, object("2"));
    for path in [token, binding, "nodes/n1", "namespaces/b", "configmaps/b/kube-root-ca.crt"] {
        assert_eq!(cluster.get(path).await, Value::Null, "{path}");
    }
    assert!(cluster.restore(&file).await.unwrap().resources.is_empty());
}

#[tokio::test]
async fn pods_follow_their_containers() {
    let cluster = Cluster::new().await;
    for (name, controlled) in [("same", true), ("lost", true), ("bare", false), ("ending", false)] {
        cluster.put(&format!("pods/a/{name}"), pod(name, controlled)).await;
    }
    let file = cluster.save();
    let mut same = pod("same", true);
    same["status"]["podIP"] = "10.0.0.9".into();
    let expected = same.clone();
    same["metadata"]["labels"] = json!({"added": "later"});
    cluster.put("pods/a/same", same).await;
    let mut ending = pod("ending", false);
    ending["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    cluster.put("pods/a/ending", ending).await;
    cluster.put("pods/a/new", pod("new", true)).await;
    cluster.delete_all(["pods/a/lost", "pods/a/bare"]).await;

    cluster.restore(&file).await.unwrap();
    assert_eq!(cluster.get("pods/a/same").await, expected);
    assert_eq!(cluster.get("pods/a/lost").await, Value::Null, "its controller replaces it");
    assert_eq!(cluster.get("pods/a/bare").await["status"], json!({"phase": "Pending"}));
    assert!(merge::is_deleting(&cluster.get("pods/a/new").await));
    let ending = cluster.get("pods/a/ending").await;
    assert!(!merge::is_deleting(&ending) && ending["metadata"]["uid"] != "ending", "{ending}");
}

#[tokio::test]
async fn a_volume_that_loses_its_claim_is_retained() {
    let cluster = Cluster::new().await;
    let volume = |uid: &str, claim: Value| {
        let spec = json!({"persistentVolumeReclaimPolicy": "Delete", "claimRef": claim});
        json!({"metadata": {"uid": uid}, "spec": spec})
    };
    cluster.put("persistentvolumes/free", volume("free", Value::Null)).await;
    let file = cluster.save();
    for name in ["free", "new"] {
        let claim = json!({"namespace": "a", "name": name, "uid": name});
        cluster.put(&format!("persistentvolumes/{name}"), volume(name, claim)).await;
        cluster.put(&format!("persistentvolumeclaims/a/{name}"), object(name)).await;
    }
    let response = cluster.restore(&file).await.unwrap();
    assert!(response.warnings[0].ends_with(": free, new"), "{:?}", response.warnings);
    for name in ["free", "new"] {
        let spec = cluster.get(&format!("persistentvolumes/{name}")).await["spec"].take();
        assert_eq!(spec["persistentVolumeReclaimPolicy"], "Retain");
        assert_eq!(spec["claimRef"]["uid"], name);
    }
}

#[tokio::test]
async fn a_terminating_volume_that_is_still_bound_keeps_its_data() {
    let cluster = Cluster::new().await;
    let file = cluster.save();
    let metadata = json!({
        "uid": "v",
        "deletionTimestamp": "2026-01-01T00:00:00Z",
        "finalizers": ["kubernetes.io/pv-protection"],
    });
    let claim = json!({"namespace": "a", "name": "c", "uid": "c"});
    let spec = json!({"persistentVolumeReclaimPolicy": "Delete", "claimRef": claim});
    cluster.put("persistentvolumes/v", json!({"metadata": metadata, "spec": spec})).await;
    cluster.put("persistentvolumeclaims/a/c", object("c")).await;
    cluster.restore(&file).await.unwrap();
    let volume = cluster.get("persistentvolumes/v").await;
    assert_eq!(volume["spec"]["persistentVolumeReclaimPolicy"], "Retain");
    assert!(volume["metadata"]["deletionTimestamp"].is_null(), "{volume}");
}

#[tokio::test]
async fn a_crd_outlives_its_objects_in_the_events_of_the_one_revision() {
    let cluster = Cluster::new().await;
    let crd = "customresourcedefinitions.apiextensions.k8s.io/ants.example.test";
    let paths = ["ants.example.test/a/one", crd];
    cluster.put_all(paths, |_| object("old")).await;
    let file = cluster.save();
    cluster.put_all(paths, |_| object("new")).await;
    let request = WatchRequest { range: KeyRange::prefix("/registry/"), ..WatchRequest::default() };
    let mut watcher = cluster.store.watch(request).unwrap();
    let revision = cluster.restore(&file).await.unwrap().revision;
    let mut seen = Vec::new();
    while seen.is_empty() {
        for event in watcher.next().await.unwrap().events {
            assert_eq!(event.kv.mod_revision, revision);
            seen.push(format!("{:?} {}", event.kind, event.kv.key.ends_with(crd.as_bytes())));
        }
    }
    assert_eq!(seen, ["Delete false", "Delete true", "Put true", "Put false"]);
}

#[tokio::test]
async fn a_leader_that_is_deposed_at_any_write_restores_all_or_nothing() {
    let mut outcomes = Vec::new();
    for commands in 1..=4 {
        let cluster = Cluster::new().await;
        cluster.write("large", vec![0_u8; 600 << 10]).await;
        let file = cluster.save();
        cluster.write("large", "new").await;
        cluster.write("other", "new").await;
        cluster.store.depose_after(commands);
        let restored = cluster.restore(&file).await.is_ok();
        assert_eq!(cluster.read("large").await.unwrap() != "new", restored);
        assert_eq!(cluster.read("other").await.is_none(), restored);
        commit::discard_staged(&*cluster.store, cluster.term()).await.unwrap();
        assert_eq!(cluster.staged().await, 0);
        outcomes.push(restored);
    }
    assert_eq!(outcomes, [false, false, false, true]);
}

#[tokio::test]
async fn secrets_need_their_key_and_are_sealed_with_the_active_one() {
    let (old, new) = (Keys::generate().unwrap(), Keys::generate().unwrap());
    let mut cluster = Cluster::new().await;
    cluster.keys = Keys::from_text(&format!("{old}\n{new}")).unwrap();
    let (ids, key) = (cluster.keys.ids(), "/registry/secrets/a/login");
    let plain = object("login").to_string();
    cluster.write(key, cluster.keys.seal(&ids[0], key.as_bytes(), plain.as_bytes()).unwrap()).await;
    let file = cluster.save();
    cluster.delete("secrets/a/login").await;
    cluster.write(ACTIVE_KEY, ids[1].clone()).await;

    let both = std::mem::replace(&mut cluster.keys, Keys::from_text(&new).unwrap());
    let error = cluster.restore(&file).await.unwrap_err().to_string();
    assert!(error.contains(&ids[0]), "{error}");
    assert!(inspect(&file.concat()[..], Some(&cluster.keys)).is_err());
    assert!(inspect(&file.concat()[..], Some(&both)).unwrap().key_ids.contains(&ids[0]));
    cluster.keys = both;
    cluster.restore(&file).await.unwrap();
    let stored = cluster.read(key).await.unwrap();
    assert_eq!(sealed_with(&stored).as_ref(), Some(&ids[1]));
    assert_eq!(cluster.keys.open(key.as_bytes(), &stored).unwrap(), plain.as_bytes());
}

#[tokio::test]
async fn a_truncated_file_and_other_cidrs_are_refused() {
    let cluster = Cluster::new().await;
    cluster.write(scope::POD_CIDR, "10.1.0.0/16").await;
    let file = cluster.save();
    let error = cluster.restore(&[file[0].slice(..100)]).await.unwrap_err().to_string();
    assert!(error.contains("unexpected end of file"), "{error}");
    cluster.write(scope::POD_CIDR, "10.2.0.0/16").await;
    let error = cluster.restore(&file).await.unwrap_err().to_string();
    assert!(error.contains("pod CIDR 10.1.0.0/16"), "{error}");
}

#[tokio::test]
async fn a_snapshot_of_another_cluster_is_named_as_such() {
    let (ours, theirs) = (Cluster::new().await, Cluster::new().await);
    ours.put("namespaces/kube-system", object("ours")).await;
    theirs.put("namespaces/kube-system", object("theirs")).await;
    let own = ours.save();
    let response = ours.restore(&theirs.save()).await.unwrap();
    assert_eq!(response.other_cluster, Some(true));
    assert!(response.warnings[0].contains("another cluster"), "{:?}", response.warnings);
    assert_eq!(ours.restore(&own).await.unwrap().other_cluster, Some(false));

    // A cluster that was rebuilt from a snapshot differs only in its incarnation.
    let register = CommandKind::Register(RegisterRequest::incarnation(7));
    ours.store.propose(register.into()).await.unwrap();
    let snapshot = ours.prepare(&ours.save(), Selection::Cluster).await.unwrap().snapshot;
    for (incarnation, other) in [(7, false), (8, true)] {
        let values = snapshot.values.clone();
        let current =
            plan::Current { incarnation: Some(incarnation), values, ..Default::default() };
        let plan = plan::plan(&snapshot, &current, &Selection::Cluster).unwrap();
        assert_eq!(plan.summary.other_cluster, Some(other));
    }
}

#[tokio::test]
async fn what_csi_drivers_did_is_not_rolled_back() {
    let cluster = Cluster::new().await;
    let volume = |size: &str, finalizers: Value| {
        let spec = json!({"capacity": {"storage": size}, "csi": {"driver": "disk.example.com"}});
        json!({"metadata": {"uid": "v", "finalizers": finalizers}, "spec": spec})
    };
    let (old, new) =
        ("volumeattachments.storage.k8s.io/old", "volumeattachments.storage.k8s.io/new");
    cluster.put("persistentvolumes/v", volume("1Gi", json!([]))).await;
    cluster.put(old, object("old")).await;
    let file = cluster.save();
    cluster.put("persistentvolumes/v", volume("2Gi", json!(["example.com/attacher"]))).await;
    cluster.delete(old).await;
    cluster.put(new, object("new")).await;
    cluster.restore(&file).await.unwrap();
    assert!(cluster.get(old).await.is_null());
    assert_eq!(cluster.get(new).await, object("new"));
    let restored = cluster.get("persistentvolumes/v").await;
    assert_eq!(restored["spec"]["capacity"]["storage"], "2Gi");
    assert_eq!(restored["metadata"]["finalizers"], json!(["example.com/attacher"]));
}

#[tokio::test]
async fn receivers_and_the_health_history_are_not_rolled_back() {
    let cluster = Cluster::new().await;
    let (receivers, history) =
        ("secrets/kube-system/quorate-notifications", "\0quorate/health/header");
    let without = cluster.save();
    cluster.put(receivers, object("old")).await;
    let outdated = cluster.save();
    cluster.put(receivers, object("new")).await;
    cluster.write(history, "new").await;
    for file in [without, outdated] {
        cluster.restore(&file).await.unwrap();
        assert_eq!(cluster.get(receivers).await, object("new"));
        assert_eq!(cluster.read(history).await.unwrap(), "new");
    }
}
