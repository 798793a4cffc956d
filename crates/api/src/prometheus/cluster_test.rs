use std::time::Duration;

use quorate_registry::metrics::{NodeUsage, PodUsage};
use quorate_registry::{RegistryOptions, WriteOptions};
use quorate_store::MemoryStore;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

async fn make(registry: &Registry, mut object: Value, status: Value) {
    registry.create(object.clone(), &WriteOptions::default()).await.unwrap();
    object["status"] = status;
    let made = registry.update_status(object, &WriteOptions::default()).await.unwrap();
    registry.cache().wait(made.revision, TEST_TIMEOUT).await.unwrap();
}

fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}});
    if kind != "Node" {
        object["metadata"]["namespace"] = "default".into();
    }
    object["spec"] = spec;
    object
}

async fn cluster(registry: &Registry) {
    registry.ensure_system_objects(None).await.unwrap();
    let status = json!({
        "conditions": [
            {"type": "Ready", "status": "True"},
            {"type": "PodNetworkHealthy", "status": "False", "reason": "Isolated"},
        ],
        "allocatable": {"cpu": "1500m", "memory": "1Ki", "pods": "110"},
    });
    make(registry, object("v1", "Node", "n1", json!({"unschedulable": true})), status).await;
    let containers = json!([{"name": "c", "image": "i"}]);
    let waits = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    let container = json!({
        "name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 3, "state": waits,
    });
    let status = json!({"phase": "Running", "containerStatuses": [container]});
    let spec = json!({"containers": containers, "nodeName": "n1"});
    make(registry, object("v1", "Pod", "p", spec), status).await;
    let labels = json!({"app": "web"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    let spec = json!({"replicas": 3, "selector": {"matchLabels": labels}, "template": template});
    let status = json!({"replicas": 3, "availableReplicas": 2});
    make(registry, object("apps/v1", "Deployment", "web", spec), status).await;
    let used = |cpu_nanocores, memory_bytes| Usage { cpu_nanocores, memory_bytes };
    let pod = PodUsage {
        namespace: "default".into(),
        name: "p".into(),
        containers: vec![("c".into(), used(250_000_000, 4096))],
        ..PodUsage::default()
    };
    let node = used(1_500_000_000, 8192);
    registry.metrics().put("n1", NodeUsage { node, pods: vec![pod], ..NodeUsage::default() });
}

#[tokio::test]
async fn exports_objects_with_kube_state_metrics_names() {
    let cancel = CancellationToken::new();
    let _stop = cancel.clone().drop_guard();
    let registry = Registry::start(MemoryStore::new(), RegistryOptions::default(), cancel);
    registry.wait_synced(TEST_TIMEOUT).await.unwrap();
    cluster(&registry).await;
    let text = render(registry.cache(), registry.metrics());
    for line in [
        r#"kube_node_status_condition{node="n1",condition="Ready",status="true"} 1"#,
        r#"quorate_node_network_check_failed{node="n1",reason="Isolated"} 1"#,
        r#"kube_node_spec_unschedulable{node="n1"} 1"#,
        r#"kube_node_status_allocatable{node="n1",resource="cpu",unit="core"} 1.5"#,
        r#"kube_node_status_allocatable{node="n1",resource="memory",unit="byte"} 1024"#,
        r#"kube_deployment_spec_replicas{namespace="default",deployment="web"} 3"#,
        r#"kube_deployment_status_replicas_available{namespace="default",deployment="web"} 2"#,
        r#"kube_pod_status_phase{namespace="default",pod="p",phase="Running"} 1"#,
        r#"kube_pod_container_status_restarts_total{namespace="default",pod="p",container="c"} 3"#,
        r#"quorate_node_cpu_cores{node="n1"} 1.5"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
    for part in [
        r#"container="c",reason="CrashLoopBackOff"} 1"#,
        r#"container="c",node="n1"} 0.25"#,
        r#"container="c",node="n1"} 4096"#,
    ] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
    // Each metric's samples must be contiguous and follow its HELP line.
    let mut described = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with("# TYPE ")) {
        match line.strip_prefix("# HELP ") {
            Some(help) => described.push(help.split(' ').next().unwrap()),
            None => assert_eq!(described.last().copied(), line.split('{').next(), "{line}"),
        }
    }
    let count = described.len();
    described.sort_unstable();
    described.dedup();
    assert_eq!(described.len(), count, "a metric is there twice");
}
