use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue};
use quorate_pki::{CertificateAuthority, Profile};
use quorate_registry::{Consistency, DeleteOptions, Registry, RegistryOptions, WriteOptions};
use quorate_store::MemoryStore;
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);
const RBAC: &str = "rbac.authorization.k8s.io/v1";

struct Fixture {
    auth: Arc<Auth>,
    registry: Registry,
    _stop: DropGuard,
}

async fn fixture() -> Fixture {
    let cancel = CancellationToken::new();
    let registry = Registry::start(MemoryStore::new(), RegistryOptions::default(), cancel.clone());
    registry.wait_synced(TEST_TIMEOUT).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    registry.ensure_system_roles(None).await.unwrap();
    let f = Fixture {
        auth: Arc::new(Auth::new(registry.clone())),
        registry,
        _stop: cancel.drop_guard(),
    };
    f.caught_up().await;
    f
}

impl Fixture {
    /// Waits until the cache, which the authorizer reads, has seen every write.
    async fn caught_up(&self) {
        self.registry.sync_cache(Consistency::Linearizable).await.unwrap();
    }

    async fn create(&self, value: Value) -> Arc<quorate_registry::Object> {
        let created = self.registry.create(value, &WriteOptions::default()).await.unwrap();
        self.caught_up().await;
        created
    }

    async fn bind(&self, role: &str, namespace: Option<&str>, subject: Value) {
        let mut binding = json!({
            "apiVersion": RBAC,
            "kind": if namespace.is_some() { "RoleBinding" } else { "ClusterRoleBinding" },
            "metadata": {"generateName": "b-"},
            "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [subject],
        });
        if let Some(namespace) = namespace {
            binding["metadata"]["namespace"] = namespace.into();
        }
        self.create(binding).await;
    }

    /// Creates a ClusterRole, and binds the user `jane` to it.
    async fn grant(&self, name: &str, namespace: Option<&str>, rules: Value) {
        let role = json!({
            "apiVersion": RBAC, "kind": "ClusterRole", "metadata": {"name": name}, "rules": rules,
        });
        self.create(role).await;
        self.bind(name, namespace, jane()).await;
    }

    /// Write options with the RBAC escalation check that applies to this user.
    async fn options(&self, user: &Arc<User>) -> WriteOptions {
        let kind = &kinds::ROLE_BINDING;
        let admission = self.auth.admission(user, kind).await.unwrap();
        WriteOptions { admission, ..WriteOptions::default() }
    }

    /// Whether the user is authorized. Examples of `what`: `get pods default/web`, `create
    /// deployments.apps default`, `list nodes`, `get /metrics`.
    fn may(&self, user: &User, what: &str) -> bool {
        self.auth.authorize(user, &wanted(what)).allowed
    }
}

fn wanted(what: &str) -> Attributes {
    let mut words = what.split(' ');
    let (verb, resource) = (words.next().unwrap(), words.next().unwrap());
    if resource.starts_with('/') {
        return Attributes::path(verb, resource);
    }
    let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
    let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    let place = words.next().unwrap_or_default();
    let (namespace, name) = place.split_once('/').unwrap_or((place, ""));
    Attributes {
        verb: verb.into(),
        group: group.into(),
        resource: resource.into(),
        subresource: subresource.into(),
        namespace: namespace.into(),
        name: name.into(),
        path: String::new(),
    }
}

fn user(name: &str, groups: &[&str]) -> User {
    User { name: name.into(), ..User::default() }.with_groups(groups.iter().map(|g| (*g).into()))
}

fn jane() -> Value {
    json!({"kind": "User", "name": "jane"})
}

fn pod(name: &str, node: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default"},
        "spec": {
            "nodeName": node, "serviceAccountName": "robot",
            "containers": [{"name": "c", "image": "i:1", "envFrom": [
                {"secretRef": {"name": "password"}},
            ]}],
            "volumes": [{"name": "v", "configMap": {"name": "settings"}}],
        },
    })
}

/// A RoleBinding for the user `joe`.
fn binding(kind: &str, role: &str) -> Value {
    json!({
        "apiVersion": RBAC, "kind": "RoleBinding",
        "metadata": {"generateName": "b-", "namespace": "default"},
        "roleRef": {"kind": kind, "name": role},
        "subjects": [{"kind": "User", "name": "joe"}],
    })
}

fn account(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ServiceAccount",
           "metadata": {"name": name, "namespace": "default"}})
}

#[tokio::test]
async fn rbac_allows_only_what_bound_roles_grant() {
    let f = fixture().await;
    let jane_ = user("jane", &[]);
    assert!(!f.may(&jane_, "get pods default/web"));
    assert!(f.may(&jane_, "get /version") && f.may(&jane_, "get /apis/apps/v1"));
    assert!(!f.may(&jane_, "get /metrics"));
    assert!(f.may(&jane_, "create selfsubjectaccessreviews.authorization.k8s.io"));
    assert!(f.may(&user("root", &["system:masters"]), "delete nodes n1"));
    f.bind("view", Some("default"), jane()).await;
    assert!(f.may(&jane_, "list pods default") && f.may(&jane_, "get pods/log default/web"));
    assert!(f.may(&jane_, "get deployments.apps default/web"));
    for no in [
        "get secrets default/password",
        "create pods default",
        "list pods kube-system",
        "list pods",
        "create pods/exec default/web",
        "get roles.rbac.authorization.k8s.io default/r",
    ] {
        assert!(!f.may(&jane_, no), "{no}");
    }
    f.bind("edit", None, json!({"kind": "Group", "name": "dev"})).await;
    let dev = user("joe", &["dev"]);
    assert!(f.may(&dev, "create deployments.apps other") && f.may(&dev, "list secrets"));
    assert!(f.may(&dev, "patch deployments/scale.apps other/web"));
    assert!(!f.may(&dev, "create rolebindings.rbac.authorization.k8s.io other"));
    f.bind("admin", Some("default"), jane()).await;
    assert!(f.may(&jane_, "create rolebindings.rbac.authorization.k8s.io default"));
    assert!(f.may(&jane_, "get secrets default/x"), "admin has what edit has");
    let decision = f.auth.authorize(&jane_, &wanted("list pods default"));
    assert!(decision.reason.starts_with("RBAC: allowed by RoleBinding \"b-"), "{decision:?}");
}

#[tokio::test]
async fn rules_match_names_subresources_and_urls() {
    let f = fixture().await;
    let rules = json!([
        {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["mine"],
         "verbs": ["get", "update"]},
        {"apiGroups": ["*"], "resources": ["*/scale"], "verbs": ["*"]},
        {"nonResourceURLs": ["/metrics/*"], "verbs": ["get"]},
    ]);
    f.grant("r", None, rules).await;
    let jane_ = user("jane", &[]);
    for yes in [
        "get configmaps default/mine",
        "update deployments/scale.apps default/web",
        "get /metrics/nodes",
    ] {
        assert!(f.may(&jane_, yes), "{yes}");
    }
    for no in [
        "get configmaps default/other",
        "list configmaps default",
        "update deployments.apps default/web",
        "get /metrics",
        "post /metrics/nodes",
    ] {
        assert!(!f.may(&jane_, no), "{no}");
    }
}

#[tokio::test]
async fn forbidden_messages_match_kubernetes() {
    let f = fixture().await;
    let jane = user("jane", &[]);
    let text = |what: &str| f.auth.require(&jane, &wanted(what)).unwrap_err();
    assert_eq!(
        text("get pods/log default/web"),
        "pods \"web\" is forbidden: User \"jane\" cannot get resource \"pods/log\" in API group \
         \"\" in the namespace \"default\""
    );
    assert_eq!(
        text("list deployments.apps"),
        "deployments.apps is forbidden: User \"jane\" cannot list resource \"deployments\" in API \
         group \"apps\" at the cluster scope"
    );
    assert_eq!(text("get /metrics"), "forbidden: User \"jane\" cannot get path \"/metrics\"");
}

#[tokio::test]
async fn rbac_writes_cannot_escalate_privileges() {
    let f = fixture().await;
    f.bind("admin", Some("default"), jane()).await;
    let jane_ = Arc::new(user("jane", &[]));
    let options = f.options(&jane_).await;
    let role = |name: &str, resource: &str| {
        json!({
            "apiVersion": RBAC, "kind": "Role",
            "metadata": {"name": name, "namespace": "default"},
            "rules": [{"apiGroups": [""], "resources": [resource], "verbs": ["get"]}],
        })
    };
    f.registry.create(role("fine", "pods"), &options).await.unwrap();
    let error = f.registry.create(role("bold", "nodes"), &options).await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("is attempting to grant RBAC permissions not currently held"), "{text}");
    assert!(text.ends_with("{APIGroups:[\"\"], Resources:[\"nodes\"], Verbs:[\"get\"]}"), "{text}");
    f.registry.create(binding("ClusterRole", "view"), &options).await.unwrap();
    assert!(f.registry.create(binding("ClusterRole", "cluster-admin"), &options).await.is_err());
    let root = Arc::new(user("root", &["system:masters"]));
    assert!(f.options(&root).await.admission.is_none());
}

/// Otherwise the binding would grant whatever rules the role is later created with.
#[tokio::test]
async fn binding_missing_role_requires_bind_verb() {
    let f = fixture().await;
    f.bind("admin", Some("default"), jane()).await;
    let jane_ = Arc::new(user("jane", &[]));
    let options = f.options(&jane_).await;
    for (kind, resource) in [("ClusterRole", "clusterroles"), ("Role", "roles")] {
        let error = f.registry.create(binding(kind, "later"), &options).await.unwrap_err();
        assert!(error.is_not_found(), "{error:?}");
        let text = format!("{resource}.rbac.authorization.k8s.io \"later\" not found");
        assert_eq!(error.to_string(), text);
    }
    let rule = json!({
        "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"],
        "resourceNames": ["later"], "verbs": ["bind"],
    });
    f.grant("binder", Some("default"), json!([rule])).await;
    f.registry.create(binding("ClusterRole", "later"), &options).await.unwrap();
    assert!(f.registry.create(binding("Role", "later"), &options).await.is_err());
}

#[tokio::test]
async fn node_authorizer_limits_agents_to_own_pods() {
    let f = fixture().await;
    f.create(account("robot")).await;
    f.create(pod("web", "n1")).await;
    let agent = |node: &str| user(&format!("system:node:{node}"), &["system:nodes"]);
    for yes in [
        "get secrets default/password",
        "get configmaps default/settings",
        "create serviceaccounts/token default/robot",
        "watch services",
        "list endpointslices.discovery.k8s.io",
        "get pods default/web",
    ] {
        assert!(f.may(&agent("n1"), yes), "{yes}");
        let own = ["secrets", "configmaps", "token", "pods"].iter().any(|r| yes.contains(r));
        assert_eq!(f.may(&agent("n2"), yes), !own, "{yes} by the other node");
    }
    for no in [
        "get secrets default/other",
        "list secrets default",
        "get secrets kube-system/password",
        "delete pods default/web",
        "create pods default",
        "patch nodes n2",
    ] {
        assert!(!f.may(&agent("n1"), no), "{no}");
    }
    // A node user name without the `system:nodes` group does not get node permissions.
    assert!(!f.may(&user("system:node:n1", &[]), "watch services"));
}

#[tokio::test]
async fn issues_and_validates_service_account_tokens() {
    let f = fixture().await;
    f.create(account("robot")).await;
    let pod = f.create(pod("web", "n1")).await;
    let wanted = TokenRequest {
        namespace: "default".into(),
        account: "robot".into(),
        pod: Some(("web".into(), pod.uid().into())),
        ..TokenRequest::default()
    };
    let issued = f.auth.tokens.issue(&wanted, None).await.unwrap();
    f.caught_up().await;
    let user = f.auth.tokens.authenticate(&issued.token).unwrap();
    assert_eq!(user.name, "system:serviceaccount:default:robot");
    assert_eq!(
        user.groups,
        ["system:serviceaccounts", "system:serviceaccounts:default", "system:authenticated"]
    );
    assert_eq!(user.extra["authentication.kubernetes.io/pod-name"], ["web"]);
    assert_eq!(user.extra["authentication.kubernetes.io/node-name"], ["n1"]);
    assert!(user.extra["authentication.kubernetes.io/credential-id"][0].starts_with("JTI="));
    // Another master on the same store also accepts the token.
    assert!(Auth::new(f.registry.clone()).tokens.authenticate(&issued.token).is_ok());
    // Changing one byte of the token invalidates it.
    let mut broken = issued.token.clone().into_bytes();
    let middle = broken.len() / 2;
    broken[middle] = if broken[middle] == b'A' { b'B' } else { b'A' };
    assert!(f.auth.tokens.authenticate(&String::from_utf8(broken).unwrap()).is_err());
    let other = TokenRequest { audiences: vec!["vault".into()], ..wanted.clone() };
    let foreign = f.auth.tokens.issue(&other, None).await.unwrap();
    assert!(f.auth.tokens.authenticate(&foreign.token).is_err(), "it is for somebody else");
    let short = TokenRequest { seconds: Some(10), ..wanted.clone() };
    let text = f.auth.tokens.issue(&short, None).await.unwrap_err().to_string();
    assert!(text.contains("may not specify a duration less than 10 minutes"), "{text}");
    // Agents get tokens only for pods on their own node.
    let agent = |node: &str| self::user(&format!("system:node:{node}"), &["system:nodes"]);
    f.auth.issue(&agent("n1"), &wanted).await.unwrap();
    let unbound = TokenRequest { pod: None, ..wanted.clone() };
    for (node, wanted, words) in [
        ("n1", &unbound, "node requested token not bound to a pod"),
        ("n2", &wanted, "scheduled on a different node"),
    ] {
        let text = f.auth.issue(&agent(node), wanted).await.unwrap_err().to_string();
        assert!(text.contains(words), "{text}");
    }
    f.create(account("other")).await;
    let other = TokenRequest { account: "other".into(), ..wanted.clone() };
    let text = f.auth.tokens.issue(&other, None).await.unwrap_err().to_string();
    assert!(text.contains("different serviceaccount name"), "{text}");
    // Deleting the bound pod invalidates the token.
    let now = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    f.registry.delete(&kinds::POD, "default", "web", &now).await.unwrap();
    f.caught_up().await;
    assert!(f.auth.tokens.authenticate(&issued.token).is_err());
    let gone =
        f.auth.tokens.issue(&TokenRequest { account: "nobody".into(), ..wanted }, None).await;
    assert!(gone.is_err());
}

#[tokio::test]
async fn deleting_bound_secret_invalidates_token() {
    let f = fixture().await;
    f.create(account("robot")).await;
    let secret = json!({"apiVersion": "v1", "kind": "Secret",
                        "metadata": {"name": "held", "namespace": "default"}});
    let secret = f.create(secret).await;
    let issue = secret_token(f.registry.clone());
    let token = issue(secret, "robot".into()).await.unwrap();
    f.caught_up().await;
    let user = f.auth.tokens.authenticate(&token).unwrap();
    assert_eq!(user.name, "system:serviceaccount:default:robot");
    let now = DeleteOptions::default();
    f.registry.delete(&kinds::SECRET, "default", "held", &now).await.unwrap();
    f.caught_up().await;
    let error = f.auth.tokens.authenticate(&token).unwrap_err();
    assert!(error.to_string().contains("its Secret no longer exists"), "{error}");
}

#[tokio::test]
async fn service_account_subject_matches_by_namespace() {
    let f = fixture().await;
    let subject = json!({"kind": "ServiceAccount", "name": "robot", "namespace": "default"});
    f.bind("view", Some("default"), subject).await;
    let robot = user("system:serviceaccount:default:robot", &[]);
    assert!(f.may(&robot, "list pods default"));
    assert!(!f.may(&user("system:serviceaccount:other:robot", &[]), "list pods default"));
}

#[tokio::test]
async fn authenticates_only_valid_join_tokens() {
    let f = fixture().await;
    let secret = |id: &str, until: &str| {
        json!({
            "apiVersion": "v1", "kind": "Secret", "type": "bootstrap.kubernetes.io/token",
            "metadata": {"name": format!("bootstrap-token-{id}"), "namespace": "kube-system"},
            "stringData": {
                "token-id": id, "token-secret": "0123456789abcdef", "expiration": until,
                "usage-bootstrap-authentication": "true",
                "auth-extra-groups": "system:bootstrappers:nodes,system:masters",
            },
        })
    };
    f.create(secret("abcdef", "2999-01-01T00:00:00Z")).await;
    f.create(secret("expire", "2001-01-01T00:00:00Z")).await;
    let user = f.auth.tokens.authenticate("abcdef.0123456789abcdef").unwrap();
    assert_eq!(user.name, "system:bootstrap:abcdef");
    assert!(user.is_in("system:bootstrappers") && user.is_in("system:bootstrappers:nodes"));
    assert!(!user.is_in("system:masters"));
    for no in ["abcdef.0123456789abcdee", "abcdef.", "expire.0123456789abcdef", "nobody.x"] {
        assert!(f.auth.tokens.authenticate(no).is_err(), "{no}");
    }
}

fn certified(name: &str, group: &str) -> Peer {
    let (common_name, organisation) = (name.to_owned(), group.to_owned());
    let profile = Profile { common_name, organisation, ..Profile::admin() };
    let tls = CertificateAuthority::new().unwrap().issue(&profile).unwrap();
    let authority = quorate_pki::fingerprint(&tls.ca).unwrap();
    let presented = quorate_pki::Presented { info: tls.info().unwrap(), authority };
    Peer::certified(Arc::new(presented), quorate_pki::Gate::new(tls.into()))
}

#[tokio::test]
async fn authenticates_and_impersonates_callers() {
    let f = fixture().await;
    let none = HeaderMap::new();
    let shown = certified("jane", "dev");
    let (jane, _) = f.auth.authenticate(&shown, &none).unwrap();
    assert_eq!((jane.name.as_str(), jane.is_in("dev")), ("jane", true));
    assert!(jane.is_in("system:authenticated"));
    assert!(f.auth.authenticate(&Peer::default(), &none).is_err());
    let mut headers = HeaderMap::new();
    headers.insert("authorization", HeaderValue::from_static("Bearer nonsense"));
    assert!(f.auth.authenticate(&Peer::default(), &headers).is_err());
    let plain = Peer::plain();
    assert!(f.auth.authenticate(&plain, &none).unwrap().0.is_in(MASTERS));
    // Impersonation requires the `impersonate` permission.
    headers.insert("impersonate-user", HeaderValue::from_static("joe"));
    headers.insert("impersonate-group", HeaderValue::from_static("ops"));
    let text = f.auth.impersonate(jane, &headers).unwrap_err();
    assert!(text.starts_with("users \"joe\" is forbidden: User \"jane\" cannot impersonate"));
    let root = || Arc::new(user("root", &[MASTERS]));
    headers.insert("impersonate-extra-a%2fb", HeaderValue::from_static("c"));
    let caller = f.auth.impersonate(root(), &headers).unwrap();
    assert_eq!(
        (caller.authenticated_user().name.as_str(), caller.acting_as()),
        ("root", Some("joe"))
    );
    let joe = caller.user;
    assert_eq!(joe.extra["a/b"], ["c"]);
    assert_eq!(joe.name, "joe");
    assert!(joe.is_in("ops") && !joe.is_in(MASTERS));
    headers.remove("impersonate-user");
    let text = f.auth.impersonate(root(), &headers).unwrap_err();
    assert!(text.contains("Impersonate-User is missing"), "{text}");
}

#[tokio::test]
async fn review_apis_report_access_and_identity() {
    let f = fixture().await;
    f.bind("view", Some("default"), jane()).await;
    let jane_ = user("jane", &[]);
    let ask = |review, spec: Value| f.auth.review(review, &jane_, "", json!({"spec": spec}));
    let can = |verb: &str| json!({"resourceAttributes": {"verb": verb, "resource": "pods", "namespace": "default"}});
    let answer = ask(Review::SelfSubjectAccess, can("list")).unwrap();
    assert_eq!(answer["status"]["allowed"], true);
    assert_eq!(answer["kind"], "SelfSubjectAccessReview");
    assert_eq!(ask(Review::SelfSubjectAccess, can("delete")).unwrap()["status"]["allowed"], false);
    assert!(ask(Review::SelfSubjectAccess, json!({})).is_err());
    let whoami = ask(Review::SelfSubject, json!({})).unwrap();
    assert_eq!(whoami["status"]["userInfo"]["username"], "jane");
    let rules = ask(Review::SelfSubjectRules, json!({"namespace": "default"})).unwrap();
    let rules = rules["status"]["resourceRules"].as_array().unwrap();
    assert!(rules.iter().any(|rule| rule["resources"].to_string().contains("\"pods\"")));
    let mut about = can("list");
    about["user"] = "joe".into();
    assert_eq!(ask(Review::SubjectAccess, about).unwrap()["status"]["allowed"], false);
    let token = ask(Review::Token, json!({"token": "x.y.z"})).unwrap();
    assert_eq!(token["status"]["authenticated"], false);
}

#[test]
fn grpc_methods_map_to_rbac_resources() {
    let resource = |path: &str| grpc::wanted(path).map(|wanted| wanted.resource);
    assert_eq!(resource("/etcdserverpb.KV/Range"), None, "it asks for itself");
    assert_eq!(resource("/quorate.v1.New/Call").as_deref(), Some("quorate.v1.New"));
    assert_eq!(resource("/quorate.v1.Cluster/TransferLeader").as_deref(), Some("masters"));
    assert_eq!(resource("/quorate.v1.Cluster/Status"), None);
    assert_eq!(resource("/quorate.v1.Objects/Get"), None);
}

/// A certificate request for the user `sample` in `system:masters`.
const MASTERS_REQUEST: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIGpMF0CAQAwKjEPMA0GA1UEAwwGc2FtcGxlMRcwFQYDVQQKDA5zeXN0ZW06bWFz
dGVyczAqMAUGAytlcAMhACVOS+7lYcB862d+T6VzyOMM6Rz4L/24dgwlgjHcj/bx
oAAwBQYDK2VwA0EAdZ+yV4J7g1FyByS2cIAaN5DJ1aq1relAo7bSduWVVi82Snpq
fnCSo2Jfv1hxZBONiCA2NvdYpWeMQ4flAwOhAA==
-----END CERTIFICATE REQUEST-----
";

#[tokio::test]
async fn signing_requests_need_permissions_on_their_signer() {
    use quorate_objects::signing_request::CLIENT_SIGNER;
    use quorate_registry::Subresource::{Approval, Status};

    let f = fixture().await;
    let requester = Arc::new(user("jane", &[]));
    let kind = &kinds::CERTIFICATE_SIGNING_REQUEST;
    let admission = f.auth.admission(&requester, kind).await.unwrap();
    let options = WriteOptions {
        admission,
        user: Some(requester.admission_info()),
        ..WriteOptions::default()
    };
    let request = |signer: &str| {
        let pem = k8s_openapi::ByteString(MASTERS_REQUEST.into());
        json!({
            "apiVersion": kind.api_version(), "kind": kind.kind, "metadata": {"name": "a"},
            "spec": {"request": pem, "signerName": signer, "usages": ["client auth"], "username": "root"},
        })
    };
    let error = f.registry.create(request(CLIENT_SIGNER), &options).await.unwrap_err();
    assert!(error.to_string().contains("system:masters group is not allowed"), "{error}");
    let created = f.registry.create(request("example.com/a"), &options).await.unwrap();
    assert_eq!(created.value()["spec"]["username"], "jane");

    for (subresource, verb, condition) in
        [(Approval, "approve", "Approved"), (Status, "sign", "Failed")]
    {
        let mut changed = request("example.com/a");
        changed["status"] = json!({"conditions": [{"type": condition, "status": "True"}]});
        let error = f.registry.replace(changed.clone(), subresource, &options).await.unwrap_err();
        assert!(error.to_string().contains(&format!("not permitted to {verb}")), "{error}");
        let rule = json!({
            "apiGroups": [kind.group], "resources": ["signers"], "verbs": [verb],
            "resourceNames": ["example.com/*"],
        });
        f.grant(verb, None, json!([rule])).await;
        f.registry.replace(changed, subresource, &options).await.unwrap();
    }
}

#[tokio::test]
async fn an_operation_needs_the_rights_for_what_it_does() {
    let (f, editor) = (fixture().await, Arc::new(user("jane", &[])));
    f.bind("system:aggregate-to-edit", Some("kube-system"), jane()).await;
    let admission = f.auth.admission(&editor, &kinds::own::operation::KIND).await.unwrap();
    let options = WriteOptions { admission, ..WriteOptions::default() };
    let restore = json!({"type": "RestoreVolume", "claims": ["a"]});
    let relocate = json!({"type": "MoveVolumes", "claims": ["a"], "node": "n"});
    for (namespace, spec, lacks) in [
        ("kube-system", restore.clone(), None),
        ("default", restore, Some("persistentvolumeclaims")),
        ("kube-system", relocate, Some("persistentvolumes")),
        ("kube-system", json!({"type": "RotateCA"}), Some("masters")),
    ] {
        let new = json!({"apiVersion": "quorate.dev/v1", "kind": "Operation", "spec": spec,
            "metadata": {"namespace": namespace, "generateName": "o-"}});
        match (f.registry.create(new.clone(), &options).await, lacks) {
            (Err(error), Some(lacks)) => assert!(error.to_string().contains(lacks), "{error}"),
            (created, _) => assert!(created.is_ok() && lacks.is_none(), "{new}"),
        }
        let mut cancelled = f.create(new).await.value();
        cancelled["spec"]["cancel"] = json!(true);
        f.registry.update(cancelled, &options).await.unwrap();
    }
    // As with the annotation that asks for a backup, it is enough to patch the PVC.
    let rule =
        json!({"apiGroups": [""], "resources": ["persistentvolumeclaims"], "verbs": ["patch"]});
    f.grant("patch", Some("default"), json!([rule])).await;
    for (type_, is_allowed) in [("BackUpVolume", true), ("PruneBackups", false)] {
        let new = json!({"apiVersion": "quorate.dev/v1", "kind": "Operation", "spec": {"type": type_, "claims": ["a"]},
            "metadata": {"namespace": "default", "generateName": "o-"}});
        assert_eq!(f.registry.create(new, &options).await.is_ok(), is_allowed);
    }
}
