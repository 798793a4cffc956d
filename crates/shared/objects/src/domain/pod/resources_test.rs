use serde_json::{Value, json};

use super::*;
use crate::kind::Typed;

/// A defaulted pod with these pod-level resources, and two containers with `each`.
fn pod(resources: Value, each: Value) -> Pod {
    let container = |name: &str| json!({"name": name, "image": "web", "resources": each});
    let spec = json!({"resources": resources, "containers": [container("a"), container("b")]});
    let mut pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
    pod.set_defaults();
    pod
}

fn pod_requests(pod: &Pod) -> Value {
    serde_json::to_value(pod).unwrap()["spec"]["resources"]["requests"].take()
}

fn class(pod: &Pod) -> &'static str {
    qos_class(pod.spec.as_ref().unwrap())
}

#[test]
fn pod_level_requests_default_to_the_containers_and_then_to_the_limits() {
    let limits = json!({"limits": {"cpu": "1", "memory": "2Gi"}});
    let bare = pod(limits.clone(), json!({}));
    assert_eq!(pod_requests(&bare), limits["limits"]);
    assert_eq!(class(&bare), "Guaranteed");
    let summed = pod(limits, json!({"requests": {"memory": "512Mi", "ephemeral-storage": "1Gi"}}));
    assert_eq!(pod_requests(&summed), json!({"cpu": "1", "memory": "1Gi"}));
    assert_eq!(class(&summed), "Burstable");
    let needs = requests(&summed);
    assert_eq!((needs.cpu_millis, needs.ephemeral_bytes), (1000, 2 << 30));
}

#[test]
fn pod_level_resources_replace_those_of_the_containers() {
    let each = json!({"limits": {"cpu": "100m", "memory": "1Mi"}});
    let own = pod(json!({"requests": {"cpu": "2"}}), each.clone());
    assert_eq!(pod_requests(&own), json!({"cpu": "2"}));
    assert_eq!(class(&own), "Burstable");
    let needs = requests(&own);
    assert_eq!((needs.cpu_millis, needs.memory_bytes), (2000, 2 << 20));
    assert_eq!(held_totals(&own, Bound::Requests)["cpu"], Quantity::from_units(2));
    assert_eq!(class(&pod(json!({}), each)), "Guaranteed");
}

#[test]
fn a_shrinking_container_holds_its_request_until_the_node_reports() {
    let mut pod = pod(Value::Null, json!({"requests": {"cpu": "100m"}}));
    pod.metadata.generation = Some(2);
    for (reported, total) in [("1", 1100), ("100m", 200), ("50m", 200)] {
        let status = json!({"containerStatuses": [{
            "name": "a", "image": "web", "imageID": "", "ready": true, "restartCount": 0,
            "resources": {"requests": {"cpu": reported}},
        }]});
        pod.status = Some(serde_json::from_value(status).unwrap());
        assert_eq!(requests(&pod).cpu_millis, total);
        assert_eq!(held_totals(&pod, Bound::Requests)["cpu"].millis(), total);
    }
}
