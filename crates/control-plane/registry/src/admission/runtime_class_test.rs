use k8s_openapi::api::node::v1::RuntimeClass;
use quorate_objects::runtime_handler::{of_pod, requirement};
use serde_json::{Value, json};

use super::merge;
use crate::testing::fixture;
use crate::{Code, WriteOptions};

fn class() -> RuntimeClass {
    let class = json!({
        "metadata": {"name": "gvisor"}, "handler": "runsc", "overhead": {"podFixed": {"cpu": "1"}},
        "scheduling": {"nodeSelector": {"pool": "a"}, "tolerations": [{"operator": "Exists"}]},
    });
    serde_json::from_value(class).unwrap()
}

fn affinity(terms: Value) -> Value {
    let required = json!({"nodeSelectorTerms": terms});
    json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}})
}

#[test]
fn runtime_class_merge_is_idempotent() {
    let mut spec = json!({"nodeSelector": {"zone": "z"}, "overhead": {"cpu": "1000m"}});
    let wanted = json!({
        "nodeSelector": {"zone": "z", "pool": "a"},
        "affinity": affinity(json!([{"matchExpressions": [requirement("runsc")]}])),
        "overhead": {"cpu": "1"}, "tolerations": [{"operator": "Exists"}],
    });
    for _ in 0..2 {
        merge(&mut spec, &class()).unwrap();
        assert_eq!(spec, wanted);
    }
}

#[test]
fn rejects_pod_conflicting_with_runtime_class() {
    for (mut spec, wanted) in [
        (json!({"overhead": {"cpu": "2"}}), "doesn't match"),
        (json!({"nodeSelector": {"pool": "b"}}), "pod.spec.nodeSelector[pool] = b"),
        (json!({"nodeSelector": {"runtime.quorate.dev/runc": "true"}}), "handler = runsc"),
    ] {
        let error = merge(&mut spec, &class()).unwrap_err();
        assert!(error.contains(wanted), "{error}");
    }
}

#[test]
fn handler_narrows_each_affinity_term() {
    let own = json!({"key": "runtime.quorate.dev/runc", "operator": "In", "values": ["true"]});
    let added = requirement("runsc");
    let term = json!({"matchExpressions": [own]});
    let narrowed = json!({"matchExpressions": [own, added]});
    for (given, wanted) in [
        (Value::Null, affinity(json!([{"matchExpressions": [added]}]))),
        (affinity(json!([term, {}, term])), affinity(json!([narrowed, {}, narrowed]))),
    ] {
        let mut spec = json!({"containers": [], "runtimeClassName": "gvisor", "affinity": given});
        for _ in 0..2 {
            merge(&mut spec, &class()).unwrap();
            assert_eq!(spec["affinity"], wanted);
            assert_eq!(spec["nodeSelector"], json!({"pool": "a"}));
        }
        assert_eq!(of_pod(&serde_json::from_value(spec.clone()).unwrap()), Ok(Some("runsc")));
        // The selector of a gated pod may grow, which must not change its runtime.
        spec["nodeSelector"]["runtime.quorate.dev/runc"] = json!("true");
        assert!(of_pod(&serde_json::from_value(spec).unwrap()).is_err());
    }
}

#[tokio::test]
async fn rejects_unknown_runtime_class() {
    let fixture = fixture().await;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default"},
        "spec": {"runtimeClassName": "none", "containers": [{"name": "c", "image": "i:1"}]},
    });
    let error = fixture.registry.create(pod, &WriteOptions::default()).await.unwrap_err();
    assert_eq!(error.code(), Code::Forbidden);
    assert!(error.to_string().contains("RuntimeClass \"none\" not found"), "{error}");
}
