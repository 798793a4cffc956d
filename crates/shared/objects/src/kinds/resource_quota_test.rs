use serde_json::{Value, json};

use super::KIND;
use crate::kinds_test::{assert_ratcheted, object_of, ready, wrong};

#[test]
fn resources_and_scopes() {
    let quota = |spec: Value| object_of(&KIND, json!({"spec": spec}));
    let hard = json!({"count/jobs.batch": "1", "requests.example.com/gpu": "1", "cpu": "1"});
    let valid = quota(json!({"hard": hard, "scopes": ["Terminating"]}));
    assert_eq!(ready(valid.clone())["status"], json!({}));
    assert!(wrong(valid).is_empty());
    let selector = json!({"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In"}]});
    for (spec, path) in [
        (json!({"hard": {"deployments": "1"}}), "spec.hard[deployments]"),
        (json!({"hard": {"cpu": "1"}, "scopes": ["BestEffort"]}), "spec.scopes"),
        (json!({"scopes": ["Terminating", "NotTerminating"]}), "spec.scopes"),
        (json!({"scopeSelector": selector}), "spec.scopeSelector.matchExpressions[0].values"),
    ] {
        assert_ratcheted(quota(spec), path);
    }
}
