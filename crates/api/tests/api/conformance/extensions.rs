//! Tests of CRDs with open schemas, match conditions and policy variables.

use k8s_openapi::ByteString;
use quorate_objects::kinds;
use quorate_registry::Consistency;
use serde_json::{Value, json};

use super::{Api, assert_contains, collection, item};
use crate::custom::{definition, establish};
use crate::extension_server::{ExtensionServer, Received};
use crate::field_validation::{APPLY, send};
use crate::master::config_map;
use crate::rest::expect_error;

const ADMISSION: &str = "admissionregistration.k8s.io/v1";

/// Establishes a `Box` CRD whose only version is `v1`.
async fn define(api: &Api, group: &str, schema: Value) {
    let mut crd = definition(group);
    crd["spec"]["versions"] = json!([
        {"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}},
    ]);
    establish(&api.http, &crd).await;
    api.master.registry.sync_cache(Consistency::Linearizable).await.unwrap();
}

fn open_schema() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

#[tokio::test]
async fn aggregated_discovery_lists_crds() {
    let (api, group) = (Api::start().await, "listed.conformance.example.com");
    define(&api, group, open_schema()).await;
    let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    // client-go also accepts the legacy format.
    for accept in [aggregated.to_owned(), format!("{aggregated},application/json")] {
        let (_, list) = api.http.get_as("/apis", &accept).await;
        let found = item(&list["items"], &json!({"metadata": {"name": group}}));
        let versions = json!([{"version": "v1", "resources": [{"resource": "boxes"}]}]);
        assert_contains(&found["versions"], &versions);
    }
}

#[tokio::test]
async fn strict_apply_checks_open_schemas() {
    let api = Api::start().await;
    let with_spec = |spec: Value| json!({"type": "object", "properties": {"spec": spec}});
    let template = json!({
        "type": "object", "x-kubernetes-embedded-resource": true,
        "properties": {"metadata": {"type": "object"}, "spec": {"type": "object"}},
    });
    let embedding = json!({"type": "object", "properties": {"template": template}});
    define(&api, "root.conformance.example.com", open_schema()).await;
    define(&api, "spec.conformance.example.com", with_spec(open_schema())).await;
    define(&api, "embedded.conformance.example.com", with_spec(embedding)).await;
    let embed = |metadata: &str| {
        format!("spec:\n  template: {{apiVersion: v1, kind: Pod, metadata: {metadata}}}")
    };
    let repeated = "spec:\n  unknown: a\n  foo: a\n  foo: b";
    let both = format!("metadata: {{tag: a}}\n{}", embed("{name: a, mark: b}"));
    let (known, unknown) = (embed("{name: a, labels: {app: a}}"), embed("{name: a, mark: b}"));
    let mut failures = Vec::new();
    for (group, body, code, message) in [
        ("root", "spec: {unknown: a}", 201, ""),
        ("spec", repeated, 400, r#"line 4: key "foo" already set in map"#),
        ("embedded", known.as_str(), 201, ""),
        ("embedded", both.as_str(), 400, ".metadata.tag: field not declared in schema"),
        ("embedded", unknown.as_str(), 400, ".spec.template.metadata.mark: field not declared"),
    ] {
        let path = format!(
            "/apis/{group}.conformance.example.com/v1/namespaces/default/boxes/a\
             ?fieldManager=test&fieldValidation=Strict&dryRun=All"
        );
        let (status, text) = send(&api.http, &path, APPLY, body).await;
        if status != code || !text.contains(message) {
            failures.push(format!("{body:?}: {status} {text}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test]
async fn match_conditions_must_compile() {
    let api = Api::start().await;
    for kind in [&kinds::MUTATING_WEBHOOK_CONFIGURATION, &kinds::VALIDATING_WEBHOOK_CONFIGURATION] {
        let mut object = api.sample(kind, "", "broken");
        object["webhooks"][0]["matchConditions"][0]["expression"] = "object. == [".into();
        let response = api.http.post(&collection(kind, ""), &object).await;
        expect_error(422, "compilation failed", response);
    }
}

/// A mutating webhook that adds a key to a ConfigMap.
fn add_key(received: &Received) -> Value {
    let mut review = received.body.clone();
    let request = review["request"].take();
    let patch = json!([{"op": "add", "path": "/data/added", "value": "2"}]);
    review["response"] = json!({
        "uid": request["uid"], "allowed": true, "patchType": "JSONPatch",
        "patch": ByteString(patch.to_string().into_bytes()),
    });
    review
}

#[tokio::test]
async fn match_condition_skips_mutating_webhook() {
    let api = Api::start().await;
    let server = ExtensionServer::start(None, add_key).await;
    let configuration = json!({
        "apiVersion": ADMISSION, "kind": "MutatingWebhookConfiguration", "metadata": {"name": "a"},
        "webhooks": [{
            "name": "add.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": server.client_config("/add"),
            "matchConditions": [{"name": "a", "expression": "object.metadata.name != 'skip-me'"}],
            "rules": [{
                "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
                "resources": ["configmaps"],
            }],
        }],
    });
    api.master.add(configuration).await;
    let all = collection(&kinds::CONFIG_MAP, "default");
    for (name, data) in
        [("other", json!({"key": "1", "added": "2"})), ("skip-me", json!({"key": "1"}))]
    {
        assert_eq!(api.post(&all, &config_map(name, "1")).await["data"], data, "{name}");
    }
}

#[tokio::test]
async fn policy_variables_build_on_each_other() {
    let api = Api::start().await;
    api.add_namespace("checked").await;
    let policy = json!({
        "apiVersion": ADMISSION, "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "odd"},
        "spec": {
            "matchConstraints": {"resourceRules": [{
                "apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE"],
                "resources": ["deployments"],
            }]},
            "variables": [
                {"name": "replicas", "expression": "object.spec.replicas"},
                {"name": "odd", "expression": "variables.replicas % 2 == 1"},
            ],
            "validations": [
                // Adding a number to a string fails, which must cost only the message.
                {
                    "expression": "variables.replicas > 1",
                    "messageExpression": "'too few: ' + object.spec.replicas",
                },
                {"expression": "variables.odd"},
                {"expression": "namespaceObject.metadata.name == 'checked'"},
            ],
        },
    });
    api.post(&collection(&kinds::VALIDATING_ADMISSION_POLICY, ""), &policy).await;
    let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": "checked"}});
    let binding = json!({
        "apiVersion": ADMISSION, "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": {"name": "odd"},
        "spec": {
            "policyName": "odd", "validationActions": ["Deny"],
            "matchResources": {"namespaceSelector": selector},
        },
    });
    api.master.add(binding).await;
    let mut failures = Vec::new();
    for (kind, namespace, replicas, wanted) in [
        (&kinds::DEPLOYMENT, "checked", 1, (422, Some("Invalid"))),
        (&kinds::DEPLOYMENT, "checked", 2, (422, Some("Invalid"))),
        (&kinds::DEPLOYMENT, "checked", 3, (201, None)),
        (&kinds::DEPLOYMENT, "default", 1, (201, None)),
        (&kinds::REPLICA_SET, "checked", 1, (201, None)),
    ] {
        let mut object = api.sample(kind, namespace, &format!("of-{replicas}"));
        object["spec"]["replicas"] = json!(replicas);
        let path = collection(kind, namespace);
        let (code, body) = api.http.post(&path, &object).await;
        if (code.as_u16(), body["reason"].as_str()) != wanted {
            failures.push(format!("{path} with {replicas} replicas: {code} {body}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
