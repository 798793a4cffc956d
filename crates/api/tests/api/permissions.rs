//! Tests of the default roles, and of writes that need more than the permission of their verb.

use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::master::{Master, config_map};
use crate::rest::Http;

const RBAC: &str = "rbac.authorization.k8s.io/v1";
const ADMISSION: &str = "admissionregistration.k8s.io/v1";

pub fn role(name: &str, group: &str, resource: &str, verb: &str) -> Value {
    json!({
        "apiVersion": RBAC, "kind": "ClusterRole", "metadata": {"name": name},
        "rules": [{"apiGroups": [group], "resources": [resource], "verbs": [verb]}],
    })
}

/// Binds the user `ann` to a ClusterRole.
async fn bind(master: &Master, role: &str) {
    let binding = json!({
        "apiVersion": RBAC, "kind": "ClusterRoleBinding", "metadata": {"name": role},
        "roleRef": {"kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "User", "name": "ann"}],
    });
    master.add(binding).await;
}

pub async fn grant(master: &Master, group: &str, resource: &str, verb: &str) {
    let name = format!("{verb}-{resource}").replace('/', "-");
    master.add(role(&name, group, resource, verb)).await;
    bind(master, &name).await;
}

/// Gives the user `ann` one more RBAC rule.
pub async fn grant_rule(master: &Master, name: &str, rule: Value) {
    let mut role = role(name, "", "", "");
    role["rules"] = json!([rule]);
    master.add(role).await;
    bind(master, name).await;
}

/// A binding to a ClusterRole in the namespace `default`.
pub fn role_binding(role: &str, subject: Value) -> Value {
    json!({
        "apiVersion": RBAC, "kind": "RoleBinding",
        "metadata": {"name": role, "namespace": "default"},
        "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [subject],
    })
}

pub fn by_ann<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("impersonate-user", "ann".parse().unwrap());
    request
}

/// The status code of a request by `ann`.
async fn as_ann(http: &Http, method: Method, path: &str, body: &Value) -> u16 {
    let request = http.request(method, path, &[("impersonate-user", "ann")], &body.to_string());
    http.send(request).await.0.as_u16()
}

#[tokio::test]
async fn upgrade_adds_new_kinds_to_default_roles() {
    let master = Master::start().await;
    master.add(role("system:aggregate-to-view", "", "pods", "list")).await;
    master.add(role("system:aggregate-to-edit", "", "pods", "create")).await;
    master.registry.ensure_system_roles(None).await.unwrap();
    let http = Http::new(&master);
    let objects = [
        "/api/v1/namespaces/default/replicationcontrollers/none/scale",
        "/apis/networking.k8s.io/v1/namespaces/default/ingresses/none",
        "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies/none",
        "/apis/events.k8s.io/v1/namespaces/default/events/none",
    ];
    // The objects do not exist, so an authorized request gets 404.
    for (name, patch) in [("view", 403), ("edit", 404)] {
        bind(&master, name).await;
        for path in objects {
            assert_eq!(as_ann(&http, Method::GET, path, &json!({})).await, 404, "{name} {path}");
            let code = as_ann(&http, Method::PATCH, path, &json!({})).await;
            assert_eq!(code, patch, "{name} {path}");
        }
    }
}

#[tokio::test]
async fn create_on_put_requires_create_permission() {
    let (master, http) = Master::with_http().await;
    let path = "/apis/coordination.k8s.io/v1/namespaces/default/leases/a";
    let lease = json!({"metadata": {"name": "a"}, "spec": {"holderIdentity": "ann"}});
    grant(&master, "coordination.k8s.io", "leases", "update").await;
    assert_eq!(as_ann(&http, Method::PUT, path, &lease).await, 403);
    grant(&master, "coordination.k8s.io", "leases", "create").await;
    let mut deleted = lease.clone();
    deleted["metadata"]["resourceVersion"] = "1".into();
    assert_eq!(as_ann(&http, Method::PUT, path, &deleted).await, 404);
    assert_eq!(as_ann(&http, Method::PUT, path, &lease).await, 201);
    assert_eq!(http.get(path).await.1["spec"]["holderIdentity"], "ann");
    let path = "/api/v1/namespaces/default/configmaps/a";
    assert_eq!(http.call(Method::PUT, path, &config_map("a", "1")).await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn policy_params_require_read_permission() {
    let (master, http) = Master::with_http().await;
    let (policies, bindings) = ("validatingadmissionpolicies", "validatingadmissionpolicybindings");
    for (resource, verb) in [(policies, "create"), (bindings, "create"), (policies, "patch")] {
        grant(&master, "admissionregistration.k8s.io", resource, verb).await;
    }
    let policy = |name: &str| {
        json!({
            "apiVersion": ADMISSION, "kind": "ValidatingAdmissionPolicy",
            "metadata": {"name": name},
            "spec": {
                "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
                "matchConstraints": {"resourceRules": [{
                    "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
                    "resources": ["pods"],
                }]},
                "validations": [{"expression": "true"}],
            },
        })
    };
    master.add(policy("p")).await;
    let binding = json!({"metadata": {"name": "b"}, "spec": {
        "policyName": "p", "validationActions": ["Deny"],
        "paramRef": {"namespace": "default", "name": "limits", "parameterNotFoundAction": "Deny"},
    }});
    let (policies, bindings) =
        (format!("/apis/{ADMISSION}/{policies}"), format!("/apis/{ADMISSION}/{bindings}"));
    assert_eq!(as_ann(&http, Method::POST, &policies, &policy("q")).await, 403);
    assert_eq!(as_ann(&http, Method::POST, &bindings, &binding).await, 403);
    let label = json!({"metadata": {"labels": {"team": "a"}}});
    assert_eq!(as_ann(&http, Method::PATCH, &format!("{policies}/p"), &label).await, 200);
    grant(&master, "", "configmaps", "get").await;
    assert_eq!(as_ann(&http, Method::POST, &policies, &policy("q")).await, 201);
    assert_eq!(as_ann(&http, Method::POST, &bindings, &binding).await, 201);
}
