use quorate_objects::own::release::KIND;
use quorate_registry::RegistryOptions;
use quorate_store::MemoryStore;
use serde_json::json;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;

const TERM: Term = 2;
const ACCOUNT: &str = "system:serviceaccount:default:ci";

fn object(version: &str, kind: &str, mut fields: Value) -> Value {
    (fields["apiVersion"], fields["kind"]) = (json!(version), json!(kind));
    fields["metadata"] = json!({"name": "ci", "namespace": "default"});
    fields
}

fn service() -> Value {
    object("v1", "Service", json!({"spec": {"ports": [{"port": 80}]}}))
}

async fn create(registry: &Registry, value: Value) -> Arc<Object> {
    let created = Box::pin(registry.create(value, &WriteOptions::default())).await.unwrap();
    registry.sync_cache(Consistency::Linearizable).await.unwrap();
    created
}

/// Acts for a service account with this role, whose Release claims to be an administrator's.
async fn with_role(role: &str) -> (Delegate, DropGuard) {
    let (store, cancel) = (MemoryStore::new(), CancellationToken::new());
    store.set_term(TERM);
    let registry = Registry::start(store, RegistryOptions::default(), cancel.clone());
    registry.wait_synced(Duration::from_secs(20)).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    registry.ensure_system_roles(None).await.unwrap();
    let binding = json!({"roleRef": {"kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "Group", "name": "team"}]});
    create(&registry, object("rbac.authorization.k8s.io/v1", "RoleBinding", binding)).await;
    let uid = create(&registry, object("v1", "ServiceAccount", json!({}))).await.uid().to_owned();
    let user = User { name: ACCOUNT.into(), uid, groups: vec!["team".into()], ..User::default() };
    let options = WriteOptions { user: Some(user.admission_info()), ..WriteOptions::default() };
    let forged = json!({"spec": {"project": "shop"},
        "status": {"user": "admin", "identity": {"groups": ["system:masters"]}}});
    let forged = object(&KIND.api_version(), KIND.kind, forged);
    Box::pin(registry.create(forged.clone(), &options)).await.unwrap();
    let release = Box::pin(registry.update(forged, &options)).await.unwrap();
    let auth = Arc::new(Auth::new(registry.clone()));
    let master = Delegates { registry, auth, gate: None, audit: None, nodes: Arc::default() };
    let delegate = master.of(&release.typed::<Release>().unwrap(), TERM, Warnings::default());
    assert_eq!(*delegate.user, user);
    (delegate, cancel.drop_guard())
}

async fn assert_refused(delegate: &Delegate, manifest: &Value, text: &str) {
    let result = delegate.apply(manifest).await;
    assert!(matches!(&result, Err(Error::Refused(why)) if why.contains(text)), "{result:?}");
}

#[tokio::test]
async fn a_release_has_only_the_rights_of_its_author() {
    let (viewer, _stop) = Box::pin(with_role("view")).await;
    assert_refused(&viewer, &service(), "cannot patch resource \"services\"").await;
    assert!(matches!(viewer.delete(&service(), false).await, Err(Error::Refused(_))));
    assert!(matches!(viewer.list("Secret", "").await, Err(Error::Refused(_))));
}

#[tokio::test]
async fn rights_and_credentials_are_checked_for_each_write() {
    for (kind, text) in
        [(&kinds::ROLE_BINDING, "cannot patch"), (&kinds::SERVICE_ACCOUNT, "revoked")]
    {
        let (editor, _stop) = Box::pin(with_role("edit")).await;
        editor.apply(&service()).await.unwrap();
        let registry = &editor.master.registry;
        registry.delete(kind, "default", "ci", &DeleteOptions::default()).await.unwrap();
        registry.sync_cache(Consistency::Linearizable).await.unwrap();
        assert_refused(&editor, &service(), text).await;
    }
}

#[tokio::test]
async fn admission_sees_the_author() {
    let (editor, _stop) = Box::pin(with_role("edit")).await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
        "resources": ["services"]});
    let check = json!({"expression": format!("request.userInfo.username != '{ACCOUNT}'"),
        "message": "not from CI"});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [check]});
    let binding = json!({"policyName": "ci", "validationActions": ["Deny"]});
    for (kind, spec) in
        [("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)]
    {
        let manifest = object("admissionregistration.k8s.io/v1", kind, json!({"spec": spec}));
        create(&editor.master.registry, manifest).await;
    }
    assert_refused(&editor, &service(), "not from CI").await;
}

#[tokio::test]
async fn writes_stay_within_the_namespace_and_the_term() {
    let (mut editor, _stop) = Box::pin(with_role("edit")).await;
    let mut elsewhere = service();
    elsewhere["metadata"]["namespace"] = json!("kube-system");
    assert_refused(&editor, &elsewhere, "the namespace default").await;
    let stored = editor.apply(&service()).await.unwrap();
    editor.term -= 1;
    let patch = json!({"metadata": {"labels": {"a": "b"}}});
    assert!(matches!(editor.patch(&stored, &patch).await, Err(Error::Temporary(_))));
    assert!(matches!(editor.delete(&stored, false).await, Err(Error::Temporary(_))));
}
