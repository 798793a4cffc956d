//! Tests of ValidatingAdmissionPolicies, against an in-memory store.

use futures::FutureExt as _;
use k8s_openapi::api::authentication::v1::UserInfo;
use quorate_objects::kinds;
use serde_json::{Value, json};

use super::{is_active, validate};
use crate::testing::{Fixture, fixture};
use crate::{AdmissionRequest, Operation, Registry, RegistryError, Warnings};

const API_VERSION: &str = "admissionregistration.k8s.io/v1";

fn policy(expression: &str, failure_policy: &str) -> Value {
    json!({
        "apiVersion": API_VERSION, "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "p"},
        "spec": {
            "failurePolicy": failure_policy,
            "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
            "matchConstraints": {"resourceRules": [{
                "apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE"],
                "resources": ["deployments"],
            }]},
            "matchConditions": [{"name": "covered", "expression": "request.name != 'exempt'"}],
            "variables": [{"name": "most", "expression": "int(params.data.most)"}],
            "validations": [{
                "expression": expression,
                "messageExpression": "'at most ' + string(variables.most)",
            }],
        },
    })
}

async fn start(failure_policy: &str, action: &str) -> Fixture {
    let f = fixture().await;
    let params = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "limits", "namespace": "default"}, "data": {"most": "3"},
    });
    let binding = json!({
        "apiVersion": API_VERSION, "kind": "ValidatingAdmissionPolicyBinding",
        "metadata": {"name": "b"},
        "spec": {
            "policyName": "p", "validationActions": [action],
            "paramRef": {"name": "limits", "parameterNotFoundAction": "Deny"},
        },
    });
    for value in [params, policy("object.spec.replicas <= variables.most", failure_policy), binding]
    {
        f.add(value).await;
    }
    f
}

/// Runs the policies on a Deployment. Returns the denial message, if any, and the warnings.
fn admit(
    registry: &Registry,
    namespace: &str,
    name: &str,
    spec: Value,
) -> (Option<String>, Vec<String>) {
    let (user, warnings) = (UserInfo::default(), Warnings::collecting());
    let request = AdmissionRequest {
        operation: Operation::Create,
        kind: &kinds::DEPLOYMENT,
        version: ("apps", "v1"),
        subresource: "",
        namespace,
        name,
        user: &user,
        internal: false,
        dry_run: false,
        old: None,
        warnings: &warnings,
    };
    let object = json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec});
    // Without a conversion webhook, evaluation never waits.
    let verdict = validate(registry.cache(), None, &request, Some(&object)).now_or_never();
    let denial = match verdict.unwrap() {
        Ok(()) => None,
        Err(RegistryError::Denied { code: 422, message, .. }) => Some(message),
        Err(other) => panic!("{other}"),
    };
    (denial, warnings.take())
}

#[tokio::test]
async fn denies_on_failed_validation_or_evaluation_error() {
    let f = start("Fail", "Deny").await;
    let denial =
        |namespace: &str, name: &str, spec: Value| admit(&f.registry, namespace, name, spec).0;
    assert_eq!(denial("default", "web", json!({"replicas": 3})), None);
    assert_eq!(denial("default", "exempt", json!({"replicas": 4})), None);
    assert_eq!(
        denial("default", "web", json!({"replicas": 4})).unwrap(),
        "deployments.apps \"web\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' \
         denied request: at most 3"
    );
    assert!(denial("default", "web", json!({})).unwrap().contains("no such key: replicas"));
    assert!(denial("kube-system", "web", json!({})).unwrap().contains("no params found"));
    assert!(!is_active(f.registry.cache(), &kinds::POD, ""));
}

#[tokio::test]
async fn honours_warn_action_and_ignore_policy() {
    let f = start("Ignore", "Warn").await;
    let warning = "Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': at most 3";
    let expected = (None, vec![warning.to_owned()]);
    assert_eq!(admit(&f.registry, "default", "web", json!({"replicas": 4})), expected);
    assert_eq!(admit(&f.registry, "default", "web", json!({})), (None, Vec::new()));
}

#[test]
fn rejects_policy_that_does_not_compile() {
    let kind = &kinds::VALIDATING_ADMISSION_POLICY;
    assert!(kind.validate(&policy("true", "Fail")).is_ok());
    for expression in ["1 +", "variables.other", "authorizer.path('/').check('get').allowed()"] {
        let error = kind.validate(&policy(expression, "Fail")).unwrap_err().to_string();
        assert!(error.contains("spec.validations[0].expression"), "{error}");
    }
}
