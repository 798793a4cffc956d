//! Default RBAC policy: the ClusterRoles and ClusterRoleBindings of every cluster, modelled on
//! those of Kubernetes.

use quorate_objects::bootstrap_token;
use serde_json::{Value, json};

const GROUP: &str = "rbac.authorization.k8s.io";
const ISSUER_DISCOVERY: &str = "system:service-account-issuer-discovery";
const READ: [&str; 3] = ["get", "list", "watch"];
const WRITE: [&str; 5] = ["create", "delete", "deletecollection", "patch", "update"];

/// Resources that the `view` role can read: all in a namespace except Secrets, roles and bindings.
const VIEW_RESOURCES: &[(&str, &[&str])] = &[
    (
        "",
        &[
            "bindings",
            "configmaps",
            "endpoints",
            "events",
            "limitranges",
            "namespaces",
            "namespaces/status",
            "persistentvolumeclaims",
            "persistentvolumeclaims/status",
            "pods",
            "pods/log",
            "pods/resize",
            "pods/status",
            "podtemplates",
            "replicationcontrollers",
            "replicationcontrollers/scale",
            "replicationcontrollers/status",
            "resourcequotas",
            "resourcequotas/status",
            "serviceaccounts",
            "services",
            "services/status",
        ],
    ),
    (
        "apps",
        &[
            "controllerrevisions",
            "daemonsets",
            "daemonsets/status",
            "deployments",
            "deployments/scale",
            "deployments/status",
            "replicasets",
            "replicasets/scale",
            "replicasets/status",
            "statefulsets",
            "statefulsets/scale",
            "statefulsets/status",
        ],
    ),
    ("autoscaling", &["horizontalpodautoscalers", "horizontalpodautoscalers/status"]),
    ("batch", &["cronjobs", "cronjobs/status", "jobs", "jobs/status"]),
    ("discovery.k8s.io", &["endpointslices"]),
    ("events.k8s.io", &["events"]),
    ("networking.k8s.io", &["ingresses", "ingresses/status", "networkpolicies"]),
    ("policy", &["poddisruptionbudgets", "poddisruptionbudgets/status"]),
    ("metrics.k8s.io", &["pods"]),
    (
        "quorate.dev",
        &[
            "certificates",
            "decisions",
            "faults",
            "images",
            "operations",
            "releases",
            "volumebackups",
        ],
    ),
];

/// Resources that the `edit` role can write.
const EDIT_RESOURCES: &[(&str, &[&str])] = &[
    (
        "",
        &[
            "configmaps",
            "events",
            "persistentvolumeclaims",
            "pods",
            "pods/attach",
            "pods/ephemeralcontainers",
            "pods/eviction",
            "pods/exec",
            "pods/fault",
            "pods/portforward",
            "pods/proxy",
            "pods/resize",
            "podtemplates",
            "replicationcontrollers",
            "replicationcontrollers/scale",
            "secrets",
            "serviceaccounts",
            "serviceaccounts/token",
            "services",
            "services/proxy",
        ],
    ),
    (
        "apps",
        &[
            "daemonsets",
            "deployments",
            "deployments/rollback",
            "deployments/scale",
            "replicasets",
            "replicasets/scale",
            "statefulsets",
            "statefulsets/scale",
        ],
    ),
    ("autoscaling", &["horizontalpodautoscalers"]),
    ("batch", &["cronjobs", "jobs"]),
    ("coordination.k8s.io", &["leases"]),
    ("events.k8s.io", &["events"]),
    ("networking.k8s.io", &["ingresses", "networkpolicies"]),
    ("policy", &["poddisruptionbudgets"]),
    ("quorate.dev", &["faults", "images", "operations", "releases"]),
];

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> Value {
    json!({"apiGroups": [group], "resources": resources, "verbs": verbs})
}

fn rules(table: &[(&str, &[&str])], verbs: &[&str]) -> Vec<Value> {
    table.iter().map(|(group, resources)| rule(group, resources, verbs)).collect()
}

fn object(kind: &str, name: &str) -> Value {
    let metadata = json!({
        "name": name,
        "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
        "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"},
    });
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": kind, "metadata": metadata})
}

fn role(name: &str, rules: Vec<Value>, labels: &[&str]) -> Value {
    let mut value = object("ClusterRole", name);
    value["rules"] = rules.into();
    for label in labels {
        value["metadata"]["labels"][format!("{GROUP}/{label}")] = "true".into();
    }
    value
}

fn client_certificate_approver() -> Value {
    let mut approve = rule("certificates.k8s.io", &["signers"], &["approve"]);
    approve["resourceNames"] = json!([quorate_objects::signing_request::CLIENT_SIGNER]);
    role("system:certificates.k8s.io:kube-apiserver-client-approver", vec![approve], &[])
}

fn aggregate(name: &str, label: &str, labels: &[&str]) -> Value {
    let mut value = role(name, Vec::new(), labels);
    let selector = json!({"matchLabels": {format!("{GROUP}/{label}"): "true"}});
    value["aggregationRule"] = json!({"clusterRoleSelectors": [selector]});
    value
}

/// Binds the role of the same name to `groups`.
fn binding(name: &str, groups: &[&str]) -> Value {
    let subject = |group: &&str| json!({"apiGroup": GROUP, "kind": "Group", "name": group});
    let mut value = object("ClusterRoleBinding", name);
    value["roleRef"] = json!({"apiGroup": GROUP, "kind": "ClusterRole", "name": name});
    value["subjects"] = groups.iter().map(subject).collect();
    value
}

/// All default roles and bindings, with roles before the bindings that refer to them.
pub(crate) fn all() -> Vec<Value> {
    let mut to_edit = rules(EDIT_RESOURCES, &WRITE);
    let read_too =
        ["pods/attach", "pods/exec", "pods/portforward", "pods/proxy", "secrets", "services/proxy"];
    to_edit.push(rule("", &read_too, &READ));
    to_edit.push(rule("coordination.k8s.io", &["leases"], &READ));
    to_edit.push(rule("", &["serviceaccounts"], &["impersonate"]));
    let create = |group: &str, resources: &[&str]| rule(group, resources, &["create"]);
    let to_admin = vec![
        rule(GROUP, &["roles", "rolebindings"], &[READ.as_slice(), &WRITE].concat()),
        create("authorization.k8s.io", &["localsubjectaccessreviews"]),
    ];
    let everything =
        vec![rule("*", &["*"], &["*"]), json!({"nonResourceURLs": ["*"], "verbs": ["*"]})];
    let reviews = vec![
        create("authorization.k8s.io", &["selfsubjectaccessreviews", "selfsubjectrulesreviews"]),
        create("authentication.k8s.io", &["selfsubjectreviews"]),
    ];
    let delegated = vec![
        create("authentication.k8s.io", &["tokenreviews"]),
        create("authorization.k8s.io", &["subjectaccessreviews"]),
    ];
    let paths = |paths: &[&str]| vec![json!({"nonResourceURLs": paths, "verbs": ["get"]})];
    let discovery = [
        "/api",
        "/api/*",
        "/apis",
        "/apis/*",
        "/healthz",
        "/livez",
        "/openapi",
        "/openapi/*",
        "/readyz",
        "/version",
        "/version/",
        "/",
    ];
    let public = ["/healthz", "/livez", "/readyz", "/version", "/version/"];
    let issuer = [
        "/.well-known/openid-configuration",
        "/.well-known/openid-configuration/",
        "/openid/v1/jwks",
        "/openid/v1/jwks/",
    ];
    let join = |resources: &[&str]| vec![rule("quorate.dev", resources, &["join"])];
    vec![
        role("cluster-admin", everything, &[]),
        aggregate("admin", "aggregate-to-admin", &[]),
        aggregate("edit", "aggregate-to-edit", &["aggregate-to-admin"]),
        aggregate("view", "aggregate-to-view", &["aggregate-to-edit"]),
        role("system:aggregate-to-admin", to_admin, &["aggregate-to-admin"]),
        role("system:aggregate-to-edit", to_edit, &["aggregate-to-edit"]),
        role("system:aggregate-to-view", rules(VIEW_RESOURCES, &READ), &["aggregate-to-view"]),
        role("system:auth-delegator", delegated, &[]),
        role("system:basic-user", reviews, &[]),
        client_certificate_approver(),
        role("system:discovery", paths(&discovery), &[]),
        role("system:monitoring", paths(&["/metrics", "/metrics/*"]), &[]),
        role("system:public-info-viewer", paths(&public), &[]),
        role("system:quorate:join-as-master", join(&["masters", "nodes"]), &[]),
        role("system:quorate:join-as-node", join(&["nodes"]), &[]),
        role(ISSUER_DISCOVERY, paths(&issuer), &[]),
        binding(ISSUER_DISCOVERY, &["system:serviceaccounts"]),
        binding("cluster-admin", &["system:masters"]),
        binding("system:basic-user", &["system:authenticated"]),
        binding("system:discovery", &["system:authenticated"]),
        binding("system:monitoring", &["system:monitoring"]),
        binding("system:public-info-viewer", &["system:authenticated", "system:unauthenticated"]),
        binding("system:quorate:join-as-master", &[bootstrap_token::MASTERS]),
        binding("system:quorate:join-as-node", &[bootstrap_token::NODES]),
    ]
}
