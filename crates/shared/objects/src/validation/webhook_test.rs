use serde_json::{Value, json};

use crate::kinds::VALIDATING_WEBHOOK_CONFIGURATION as KIND;

fn configuration() -> Value {
    let rule = json!({
        "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"],
    });
    let mut value = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "check"},
        "webhooks": [{
            "name": "check.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "clientConfig": {"service": {"namespace": "hooks", "name": "check", "path": "/pods/"}},
            "rules": [rule],
        }],
    });
    KIND.default(&mut value).unwrap();
    value
}

#[test]
fn defaults_are_those_of_kubernetes() {
    let value = configuration();
    KIND.validate(&value).unwrap();
    let hook = &value["webhooks"][0];
    assert_eq!(hook["failurePolicy"], "Fail");
    assert_eq!(hook["timeoutSeconds"], 10);
    assert_eq!(hook["clientConfig"]["service"]["port"], 443);
    assert_eq!(hook["rules"][0]["scope"], "*");
}

#[test]
fn errors_name_the_field() {
    for (field, bad) in [
        ("name", json!("check")),
        ("sideEffects", json!("Some")),
        ("timeoutSeconds", json!(31)),
        ("admissionReviewVersions", json!(["v2"])),
        ("clientConfig", json!({})),
        ("clientConfig", json!({"url": "http://example.com"})),
        ("rules", json!([{"operations": ["GET"]}])),
        ("matchConditions", json!([{"name": "broken", "expression": "1 +"}])),
    ] {
        let mut value = configuration();
        value["webhooks"][0][field] = bad;
        let error = KIND.validate(&value).unwrap_err().to_string();
        assert!(error.contains(&format!("webhooks[0].{field}")), "{error}");
    }
}

#[test]
fn broken_match_condition_has_kubernetes_wording() {
    let mut value = configuration();
    value["webhooks"][0]["matchConditions"] = json!([{"name": "a", "expression": "... [] bad"}]);
    let error = KIND.validate(&value).unwrap_err().to_string();
    assert!(error.contains("compilation failed"), "{error}");
}
