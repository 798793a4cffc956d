use k8s_openapi::ByteString;
use quorate_pki::{CertificateAuthority, Profile};
use serde_json::json;

use super::super::testing::{self, Cluster, assert_warns, changed, objects, put_claim};
use super::*;

#[tokio::test]
async fn settings_roll_back_only_by_name() {
    for (path, field, name) in [
        ("namespaces/a", "labels", "pod-security.kubernetes.io/enforce"),
        ("namespaces/a", "annotations", SCHEDULE),
        ("persistentvolumeclaims/a/data", "annotations", KEEP),
        ("configmaps/kube-system/pod-network", "labels", "any"),
        ("configmaps/kube-system/acme", "labels", "any"),
    ] {
        let cluster = Cluster::new().await;
        cluster.put(path, testing::object("1")).await;
        let file = cluster.save();
        cluster.put(path, json!({"metadata": {"uid": "1", field: {name: "new"}}})).await;
        let response = cluster.restore(&file).await.unwrap();
        assert!(response.resources.is_empty(), "{path}");
        assert_warns(&response, "were kept", &path.replacen('/', " ", 1));
        cluster.restore_only(&file, objects(&[path])).await.unwrap();
        assert_eq!(cluster.get(path).await, testing::object("1"));
    }
}

#[tokio::test]
async fn no_certificate_is_lost() {
    let (cluster, ca) = (Cluster::new().await, CertificateAuthority::new().unwrap());
    let secret = |host: &str| {
        let chain = ca.issue(&Profile::master(&[host.to_owned()], None)).unwrap().cert.into_bytes();
        let hash = json!({"quorate.dev/acme-hash": format!("{:016x}", fnv(&chain))});
        json!({"metadata": {"annotations": hash}, "data": {"tls.crt": ByteString(chain)}})
    };
    let (old, new) = (secret("a.test"), secret("a.test"));
    let mut replaced = new.clone();
    replaced["data"] = old["data"].clone();
    cluster.put("secrets/a/tls", old.clone()).await;
    let file = cluster.save();
    cluster.put("secrets/a/later", new.clone()).await;
    for (now, expected) in [(new.clone(), &new), (secret("b.test"), &old), (replaced, &old)] {
        cluster.put("secrets/a/tls", now).await;
        cluster.restore(&file).await.unwrap();
        assert_eq!(cluster.get("secrets/a/tls").await, *expected);
        assert_eq!(cluster.get("secrets/a/later").await, new);
    }
}

#[tokio::test]
async fn work_in_progress_is_neither_deleted_nor_brought_back() {
    let (busy, idle) = (Cluster::new().await, Cluster::new().await);
    for cluster in [&busy, &idle] {
        cluster.put("namespaces/kube-system", testing::object("system")).await;
    }
    put_claim(&busy, "a/staging", "1", "v").await;
    let marked = json!({"type": "quorate.dev/acme",
        "metadata": {"uid": "1", "name": LEASE_PREFIX, "labels": {OPERATION_LABEL: "x"}}});
    for path in [
        "persistentvolumeclaims/a/staging",
        "pods/a/holder",
        "secrets/kube-system/acme-account",
        "leases.coordination.k8s.io/a/volume-lease-1",
    ] {
        busy.put(path, marked.clone()).await;
    }
    busy.put(&format!("{LEASES}/kube-system/quorate-fault.machine"), testing::object("2")).await;
    for (cluster, file) in [(&busy, idle.save()), (&idle, busy.save())] {
        assert_eq!(changed(&cluster.restore(&file).await.unwrap()), [""; 0]);
    }
    idle.delete("namespaces/a").await;
    busy.restore(&idle.save()).await.unwrap();
    assert_eq!(busy.get("pods/a/holder").await, Value::Null);
}

#[tokio::test]
async fn access_rules_roll_back_with_a_warning() {
    let cluster = Cluster::new().await;
    let file = cluster.save();
    for n in 0..9 {
        let path = format!("networkpolicies.networking.k8s.io/a/{n}");
        cluster.put(&path, testing::object("1")).await;
    }
    assert_warns(&cluster.restore(&file).await.unwrap(), "restrict access", "networkpolicies a/8");
}
