use serde_json::{Value, json};

use super::*;

const MIB: i64 = 1 << 20;

/// A pod with one container for each of `resources`, and the other fields of `spec`.
fn pod(resources: &[Value], mut spec: Value) -> Pod {
    let container = |(n, own): (usize, &Value)| json!({"name": format!("c{n}"), "resources": own});
    spec["containers"] = resources.iter().enumerate().map(container).collect();
    serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
}

fn first(pod: &Pod) -> &Container {
    &pod.spec.as_ref().unwrap().containers[0]
}

fn flat(resources: Resources) -> (Option<i64>, Option<i64>, Option<i64>) {
    (resources.cpu.shares, resources.cpu.quota, resources.memory_limit)
}

#[test]
fn requests_set_shares_and_limits_set_quota() {
    for (own, expected) in [
        (json!({}), (Some(2), None, None)),
        (json!({"requests": {"cpu": "250m"}}), (Some(256), None, None)),
        (json!({"limits": {"cpu": "2", "memory": "1Mi"}}), (Some(2048), Some(200_000), Some(MIB))),
        (json!({"limits": {"cpu": "1m"}}), (Some(2), Some(1000), None)),
        (json!({"limits": {"cpu": "0", "memory": "0"}}), (Some(2), None, None)),
        (json!({"limits": {"cpu": "8E"}}), (Some(MAX_SHARES), Some(MAX_QUOTA), None)),
    ] {
        let pod = pod(std::slice::from_ref(&own), json!({}));
        assert_eq!(flat(container_resources(&pod, first(&pod))), expected, "{own}");
    }
}

#[test]
fn pod_limit_requires_limits_on_all_containers() {
    let limited = json!({"limits": {"cpu": "500m", "memory": "10Mi"}});
    let overhead = json!({"overhead": {"cpu": "1", "memory": "5Mi"}});
    let both = pod(&[limited.clone(), limited.clone()], overhead);
    assert_eq!(flat(pod_resources(&both)), (Some(2048), Some(200_000), Some(25 * MIB)));
    let one = pod(&[limited, json!({})], json!({}));
    assert_eq!(flat(pod_resources(&one)), (Some(512), None, None));
}

#[test]
fn only_shared_pod_level_limit_needs_cgroup() {
    let spec = json!({"resources": {"limits": {"memory": "16Mi"}}});
    let single = pod(&[json!({})], spec.clone());
    assert_eq!(container_resources(&single, first(&single)).memory_limit, Some(16 * MIB));
    assert_eq!(limit_that_needs_pod_cgroup(&single), None);
    let half = json!({"limits": {"memory": "8Mi"}});
    assert_eq!(limit_that_needs_pod_cgroup(&pod(&[half.clone(), half], spec.clone())), None);
    let shared = pod(&[json!({}), json!({})], spec);
    assert_eq!(pod_resources(&shared).memory_limit, Some(16 * MIB));
    assert_eq!(limit_that_needs_pod_cgroup(&shared), Some("memory"));
}

#[test]
fn oom_score_depends_on_qos_and_memory_request() {
    let requests = |memory: &str| json!({"requests": {"memory": memory}});
    for (own, spec, expected) in [
        (json!({}), json!({}), 1000),
        (json!({}), json!({"priorityClassName": "system-node-critical"}), -997),
        (json!({"limits": {"cpu": "1", "memory": "1Mi"}}), json!({}), -997),
        (json!({"requests": {"cpu": "1"}}), json!({}), 999),
        (requests("250Mi"), json!({}), 750),
        (requests("1000Mi"), json!({}), 3),
        (requests("100Mi"), json!({"resources": requests("400Mi")}), 600),
    ] {
        let pod = pod(std::slice::from_ref(&own), spec);
        assert_eq!(oom_score_adj(&pod, first(&pod), 1000 * MIB), expected, "{own}");
    }
    let sidecar = json!({"name": "side", "restartPolicy": "Always"});
    let pod = pod(&[requests("250Mi")], json!({"initContainers": [sidecar.clone()]}));
    assert_eq!(oom_score_adj(&pod, &serde_json::from_value(sidecar).unwrap(), 1000 * MIB), 750);
}
