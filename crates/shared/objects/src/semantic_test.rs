use serde_json::json;

use super::*;

fn template(container: Value, volume: Value, metadata: Value) -> Value {
    json!({"metadata": metadata, "spec": {"containers": [container], "volumes": [volume]}})
}

/// What client-go makes of an object between Get and Update.
#[test]
fn words_of_go_are_no_change() {
    let ours = template(
        json!({"name": "a", "args": [], "env": [{"name": "A", "value": ""}],
            "ports": [{"containerPort": 80, "hostPort": 0}],
            "resources": {"limits": {"cpu": "0.5", "memory": "1024Mi"}, "requests": {}},
            "volumeMounts": [{"name": "v", "mountPath": "/v", "readOnly": false}]}),
        json!({"name": "v", "emptyDir": {"medium": "", "sizeLimit": "1000k"}}),
        json!(null),
    );
    let theirs = template(
        json!({"name": "a", "env": [{"name": "A"}], "ports": [{"containerPort": 80}],
            "resources": {"limits": {"cpu": "500m", "memory": "1Gi"}},
            "volumeMounts": [{"name": "v", "mountPath": "/v"}]}),
        json!({"name": "v", "emptyDir": {"sizeLimit": "1M"}}),
        json!({}),
    );
    assert!(same(&ours, &theirs));
    assert!(same(&theirs, &ours));
}

#[test]
fn what_means_something_else_is_a_change() {
    for (one, other) in [
        (json!({"metadata": {"labels": {"a": ""}}}), json!({"metadata": {"labels": {}}})),
        (
            json!({"metadata": {"labels": {"a": "1000m"}}}),
            json!({"metadata": {"labels": {"a": "1"}}}),
        ),
        (json!({"resources": {"limits": {"cpu": "0"}}}), json!({"resources": {"limits": {}}})),
        (
            json!({"resources": {"limits": {"cpu": "1"}}}),
            json!({"resources": {"limits": {"cpu": "2"}}}),
        ),
        (json!({"automountServiceAccountToken": false}), json!({})),
        (json!({"securityContext": {"runAsUser": 0}}), json!({"securityContext": {}})),
        (json!({"storageClassName": ""}), json!({})),
        (json!({"namespaceSelector": {}}), json!({})),
        (json!({"args": ["a"]}), json!({"args": ["a", ""]})),
        (json!({"value": "1000m"}), json!({"value": "1"})),
    ] {
        assert!(!same(&one, &other), "{one} {other}");
        assert!(!same(&other, &one), "{other} {one}");
    }
}
