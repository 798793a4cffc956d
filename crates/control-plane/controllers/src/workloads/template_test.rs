use k8s_openapi::api::apps::v1::Deployment;
use quorate_objects::Typed;
use serde_json::json;

use super::*;

/// ReplicaSets and ControllerRevisions are matched with [`is_same`]; the hash only names new ones.
#[test]
fn canonicalized_quantities_keep_template_equal() {
    let mut defaulted = Deployment::from_value(&crate::fake::deployment("web", 1, "a")).unwrap();
    defaulted.set_defaults();
    let mut value = defaulted.to_value().unwrap();
    let spec = &mut value["spec"]["template"]["spec"];
    spec["containers"][0]["resources"] =
        json!({"limits": {"cpu": "0.5", "memory": "1024Mi"}, "requests": {"cpu": "0.0001"}});
    spec["overhead"] = json!({"memory": "1000"});
    spec["resources"] = json!({"limits": {"cpu": "1000m"}});
    spec["volumes"] = json!([{"name": "tmp", "emptyDir": {"sizeLimit": "1.5Gi"}}]);
    let stored = Deployment::from_value(&value).unwrap();
    let mut updated = stored.clone();
    updated.set_defaults();
    assert_ne!(updated.spec.template, stored.spec.template);
    assert!(is_same(&updated.spec.template, &stored.spec.template));
}
