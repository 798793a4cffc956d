use serde_json::{Value, json};

use super::*;

fn slice(service: &str, port: &str, node: &str, conditions: Value) -> Arc<EndpointSlice> {
    let slice = json!({
        "addressType": "IPv4",
        "metadata": {"namespace": "d", "labels": {"kubernetes.io/service-name": service}},
        "ports": [{"name": port, "port": 80}],
        "endpoints": [{"addresses": ["10.1.2.3"], "nodeName": node, "conditions": conditions}],
    });
    Arc::new(serde_json::from_value(slice).unwrap())
}

/// The resulting conditions of an endpoint on an unreachable node. `other` must not change.
fn conditions_beside(other: Arc<EndpointSlice>, spec: Value) -> Value {
    let service = json!({"metadata": {"name": "web", "namespace": "d"}, "spec": spec});
    let service: Service = serde_json::from_value(service).unwrap();
    let slices = vec![slice("web", "http", "dead", json!({"ready": true})), Arc::clone(&other)];
    let marked = avoid(&Nodes::from(["dead".to_owned()]), &[Arc::new(service)], slices);
    assert_eq!(marked[1], other);
    serde_json::to_value(&*marked[0]).unwrap()["endpoints"][0]["conditions"].clone()
}

#[test]
fn marks_endpoints_as_the_controller_would() {
    for publish in [false, true] {
        let other = slice("web", "http", "live", json!({}));
        let found = conditions_beside(other, json!({"publishNotReadyAddresses": publish}));
        assert_eq!(found, json!({"ready": publish, "serving": false}));
    }
}

#[test]
fn keeps_the_last_endpoints_of_a_port() {
    for other in [
        slice("web", "http", "dead", json!({})),
        slice("db", "http", "live", json!({})),
        slice("web", "metrics", "live", json!({})),
        slice("web", "http", "live", json!({"ready": false})),
        slice("web", "http", "live", json!({"ready": true, "serving": false})),
        slice("web", "http", "live", json!({"serving": true, "terminating": true})),
    ] {
        let found = conditions_beside(Arc::clone(&other), json!({}));
        assert_eq!(found, json!({"ready": true}), "{other:?}");
    }
}

#[test]
fn nodes_that_the_leader_has_taken_out_are_not_probed() {
    let slices = [
        slice("web", "http", "n1", json!({})),
        slice("web", "http", "n2", json!({"ready": true, "serving": false})),
        slice("web", "http", "n3", json!({"ready": false})),
    ];
    assert_eq!(serving_nodes(&slices), HashSet::from(["n1"]));
}
