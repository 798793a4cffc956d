use std::time::Duration;

use quorate_registry::{RegistryOptions, WriteOptions};

use quorate_store::MemoryStore;
use serde_json::json;

use super::*;

#[tokio::test]
async fn role_binding_allows_reading_own_namespace() {
    let (cancel, timeout) = (CancellationToken::new(), Duration::from_secs(20));
    let _stop = cancel.clone().drop_guard();
    let registry = Registry::start(MemoryStore::new(), RegistryOptions::default(), cancel.clone());
    registry.wait_synced(timeout).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    registry.ensure_system_roles(None).await.unwrap();
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "metadata": {"name": "view", "namespace": "default"},
        "roleRef": {"kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "User", "name": "jane"}],
    });
    let bound = registry.create(binding, &WriteOptions::default()).await.unwrap();
    registry.cache().wait(bound.revision, timeout).await.unwrap();
    let auth = Arc::new(Auth::new(registry.clone()));
    let service = ObjectsService { registry, auth: Arc::clone(&auth), cancel };
    let jane = Arc::new(User { name: "jane".into(), ..User::default() });
    let by_jane = |namespace: &str, name: &str| {
        let kind = Some(v1::KindRef { api_version: "v1".into(), kind: "Namespace".into() });
        let (namespace, name) = (namespace.into(), name.into());
        let request = v1::GetRequest { kind, namespace, name, ..Default::default() };
        let mut request = Request::new(request);
        request.extensions_mut().insert(Arc::clone(&jane));
        request
    };
    let found = service.get(by_jane("", "default")).await.unwrap().into_inner();
    assert_eq!((found.namespace.as_str(), found.name.as_str()), ("", "default"));
    for namespace in ["", "default"] {
        let refused = service.get(by_jane(namespace, "kube-system")).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused:?}");
    }
    let list =
        Attributes { verb: "list".into(), resource: "namespaces".into(), ..Default::default() };
    assert!(auth.require(&jane, &list).is_err());
}
