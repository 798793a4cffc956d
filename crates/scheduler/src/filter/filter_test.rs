use serde_json::{Value, json};

use super::*;
use crate::fixtures::{as_pod, node, on, pod, with_nodes};

/// The rejection messages for a pod on a node; empty if the pod fits.
fn reason(node: &Value, pod: &Value) -> String {
    let snapshot = with_nodes([node.clone()]);
    let result = check(&PodRequirements::of(&as_pod(pod)), NodeView::of(&snapshot, 0), None);
    result.err().map(|reason| reason.messages().join("; ")).unwrap_or_default()
}

#[test]
fn rejects_agents_without_a_required_feature() {
    let (mut n1, mut p) = (node("n1", "2", "4Gi"), pod("p", "1", "1Gi"));
    p["metadata"]["annotations"] = json!({(quorate_objects::fencing::ANNOTATION): "true"});
    assert!(reason(&n1, &p).contains("required features"));
    n1["status"]["declaredFeatures"] = json!(["QuorateFencing"]);
    assert_eq!(reason(&n1, &p), "");
}

#[test]
fn rejects_ready_node_whose_agent_is_too_old() {
    for (version, fits) in
        [("quorate-0.3.0", false), ("quorate-0.4.0", true), ("quorate-0.10.0", true)]
    {
        let mut n1 = node("n1", "2", "4Gi");
        n1["status"]["nodeInfo"] = json!({"kubeletVersion": version});
        assert_eq!(reason(&n1, &pod("p", "1", "1Gi")).is_empty(), fits, "{version}");
    }
}

#[test]
fn rejects_insufficient_resources() {
    let n1 = node("n1", "1", "1Gi");
    assert_eq!(reason(&n1, &pod("p", "1", "1Gi")), "");
    assert_eq!(reason(&n1, &pod("p", "1001m", "1Gi")), "Insufficient cpu");
    assert_eq!(reason(&n1, &pod("p", "2", "2Gi")), "Insufficient cpu; Insufficient memory");
    let mut full = n1.clone();
    full["status"]["allocatable"]["pods"] = json!("0");
    assert_eq!(reason(&full, &pod("p", "0", "0")), "Too many pods");
    let mut special = n1.clone();
    special["status"]["allocatable"]["ephemeral-storage"] = json!("1Gi");
    special["status"]["capacity"] = json!({"example.com/gpu": "2"});
    let mut p = pod("p", "1", "1Gi");
    p["spec"]["containers"][0]["resources"]["requests"]["ephemeral-storage"] = json!("1Gi");
    p["spec"]["containers"][0]["resources"]["limits"] = json!({"example.com/gpu": "2"});
    assert_eq!(reason(&special, &p), "");
    assert_eq!(reason(&n1, &p), "Insufficient example.com/gpu");
    p["spec"]["containers"][0]["resources"]["requests"]["ephemeral-storage"] = json!("2Gi");
    p["spec"]["containers"][0]["resources"]["limits"] = json!({"example.com/gpu": "3"});
    assert_eq!(
        reason(&special, &p),
        "Insufficient ephemeral-storage; Insufficient example.com/gpu"
    );
}

#[test]
fn cordoned_node_requires_toleration() {
    let mut n1 = node("n1", "1", "1Gi");
    n1["spec"]["unschedulable"] = json!(true);
    let mut p = pod("p", "0", "0");
    assert_eq!(reason(&n1, &p), "node(s) were unschedulable");
    p["spec"]["tolerations"] =
        json!([{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]);
    assert_eq!(reason(&n1, &p), "");
}

#[test]
fn not_ready_node_requires_toleration() {
    let mut n1 = node("n1", "1", "1Gi");
    n1["status"]["conditions"][0]["status"] = json!("Unknown");
    let mut p = pod("p", "0", "0");
    assert_eq!(reason(&n1, &p), "node(s) were not ready");
    p["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    assert_eq!(reason(&n1, &p), "");
}

#[test]
fn no_schedule_taint_requires_matching_toleration() {
    let mut n1 = node("n1", "1", "1Gi");
    n1["spec"]["taints"] = json!([{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]);
    let mut p = pod("p", "0", "0");
    assert_eq!(reason(&n1, &p), "node(s) had untolerated taint {gpu: yes}");
    for (toleration, tolerated) in [
        (json!({"key": "gpu", "value": "yes"}), true),
        (json!({"key": "gpu", "operator": "Equal", "value": "no"}), false),
        (json!({"key": "gpu", "operator": "Exists"}), true),
        (json!({"key": "gpu", "operator": "Exists", "effect": "NoExecute"}), false),
        (json!({"key": "other", "operator": "Exists"}), false),
        (json!({"operator": "Exists"}), true),
    ] {
        p["spec"]["tolerations"] = json!([toleration]);
        assert_eq!(reason(&n1, &p).is_empty(), tolerated, "{toleration}");
    }
    n1["spec"]["taints"][0]["effect"] = json!("PreferNoSchedule");
    p["spec"]["tolerations"] = json!([]);
    assert_eq!(reason(&n1, &p), "");
}

#[test]
fn enforces_node_name_and_selector() {
    let n1 = node("n1", "1", "1Gi");
    let mut p = pod("p", "0", "0");
    p["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "n1"});
    assert_eq!(reason(&n1, &p), "");
    p["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "n2"});
    assert_eq!(reason(&n1, &p), "node(s) didn't match Pod's node affinity/selector");
    p["spec"]["nodeSelector"] = json!({});
    p["spec"]["nodeName"] = json!("n2");
    assert_eq!(reason(&n1, &p), "node(s) didn't match the requested node name");
}

#[test]
fn node_affinity_supports_every_operator() {
    let mut n1 = node("n1", "1", "1Gi");
    n1["metadata"]["labels"] = json!({"zone": "a", "cores": "8"});
    for (key, operator, values, matched) in [
        ("zone", "In", json!(["a", "b"]), true),
        ("zone", "In", json!(["b"]), false),
        ("zone", "NotIn", json!(["b"]), true),
        ("zone", "NotIn", json!(["a"]), false),
        ("disk", "NotIn", json!(["ssd"]), true),
        ("zone", "Exists", json!([]), true),
        ("disk", "Exists", json!([]), false),
        ("disk", "DoesNotExist", json!([]), true),
        ("cores", "Gt", json!(["7"]), true),
        ("cores", "Gt", json!(["8"]), false),
        ("cores", "Lt", json!(["9"]), true),
        ("zone", "Lt", json!(["9"]), false),
    ] {
        let mut p = pod("p", "0", "0");
        p["spec"]["affinity"]["nodeAffinity"] = json!({
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": key, "operator": operator, "values": values}]},
            ]},
        });
        assert_eq!(reason(&n1, &p).is_empty(), matched, "{key} {operator} {values}");
    }
}

#[test]
fn node_affinity_needs_one_nonempty_matching_term() {
    let n1 = node("n1", "1", "1Gi");
    let mut p = pod("p", "0", "0");
    let name = |name: &str| json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]});
    let required = |terms: Value| json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}});
    p["spec"]["affinity"] = required(json!([name("n2"), name("n1")]));
    assert_eq!(reason(&n1, &p), "");
    p["spec"]["affinity"] = required(json!([{}]));
    assert!(!reason(&n1, &p).is_empty());
}

#[test]
fn rejects_conflicting_host_ports() {
    let mut snapshot = with_nodes([node("n1", "1", "1Gi")]);
    let with_port = |name: &str, protocol: &str, ip: &str| {
        let mut p = pod(name, "0", "0");
        p["spec"]["containers"][0]["ports"] =
            json!([{"containerPort": 80, "hostPort": 8080, "protocol": protocol, "hostIP": ip}]);
        p
    };
    let first = on("n1", with_port("first", "TCP", "127.0.0.1"));
    snapshot.set_pod(&as_pod(&first));
    for (protocol, ip, free) in [
        ("TCP", "", false),
        ("TCP", "127.0.0.1", false),
        ("TCP", "127.0.0.2", true),
        ("UDP", "", true),
    ] {
        let needs = PodRequirements::of(&as_pod(&with_port("second", protocol, ip)));
        let view = NodeView::of(&snapshot, 0);
        assert_eq!(check(&needs, view, None).is_ok(), free, "{protocol} {ip}");
    }
    let mut with_sidecar = pod("third", "0", "0");
    let mut sidecar = first["spec"]["containers"][0].clone();
    sidecar["restartPolicy"] = json!("Always");
    with_sidecar["spec"]["initContainers"] = json!([sidecar]);
    let needs = PodRequirements::of(&as_pod(&with_sidecar));
    assert!(check(&needs, NodeView::of(&snapshot, 0), None).is_err());
}

#[test]
fn memory_pressure_rejects_only_best_effort_pods() {
    let mut n1 = node("n1", "1", "1Gi");
    for (pressure, admits_burstable) in [("memory", true), ("disk", false), ("pid", false)] {
        let key = format!("node.kubernetes.io/{pressure}-pressure");
        n1["spec"]["taints"] = json!([{"key": key, "effect": "NoSchedule"}]);
        assert!(reason(&n1, &pod("best-effort", "0", "0")).contains(&key));
        assert_eq!(reason(&n1, &pod("burstable", "1m", "0")).is_empty(), admits_burstable, "{key}");
    }
}

#[test]
fn pod_level_requests_override_container_requests() {
    let mut p = pod("p", "100m", "64Mi");
    p["spec"]["resources"] = json!({"requests": {"memory": "2Gi"}});
    assert_eq!(reason(&node("n1", "1", "1Gi"), &p), "Insufficient memory");
    assert_eq!(reason(&node("n1", "1", "2Gi"), &p), "");
}
