//! Tests of host name ownership, against an in-memory store.

use serde_json::{Value, json};

use super::{HOSTS_ANNOTATION, PROJECT_LABEL};
use crate::WriteOptions;
use crate::testing::{fixture, with_warnings};

fn metadata(project: &str) -> Value {
    json!({"namespace": "default", "name": project, "labels": {PROJECT_LABEL: project}})
}

fn ingress(project: &str, path: &str) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata(project),
        "spec": {"rules": [{"host": "shop.test", "http": {"paths": paths}}]}})
}

fn backend(project: &str, hosts: &str) -> Value {
    let mut service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata(project),
        "spec": {"ports": [{"port": 80}]}});
    service["metadata"]["annotations"][HOSTS_ANNOTATION] = json!(hosts);
    service
}

#[tokio::test]
async fn a_route_belongs_to_one_project() {
    let (f, options) = (fixture().await, WriteOptions::default());
    f.registry.create(ingress("production", "/"), &options).await.unwrap();
    // As `up` asks before it creates the namespace.
    let mut copy = ingress("production", "/");
    copy["metadata"]["namespace"] = json!("missing");
    let dry_run = WriteOptions { dry_run: true, ..WriteOptions::default() };
    let error = f.registry.create(copy, &dry_run).await.unwrap_err().to_string();
    assert!(error.contains("project production in namespace default serves"), "{error}");

    f.registry.create(ingress("staging", "/staging"), &options).await.unwrap();
    assert!(f.registry.update(ingress("staging", "/"), &options).await.is_err());
    let mut renamed = ingress("production", "/");
    renamed["metadata"]["name"] = json!("renamed");
    f.registry.create(renamed, &options).await.unwrap();
}

#[tokio::test]
async fn the_backend_holds_a_host_without_an_ingress() {
    let (f, options) = (fixture().await, WriteOptions::default());
    f.registry.create(backend("production", "www.test,shop.test"), &options).await.unwrap();
    assert!(f.registry.create(ingress("staging", "/"), &options).await.is_err());
    assert!(f.registry.create(backend("staging", "shop.test"), &options).await.is_err());
    f.registry.update(backend("production", "www.test"), &options).await.unwrap();
    f.registry.create(ingress("staging", "/"), &options).await.unwrap();
}

#[tokio::test]
async fn one_of_two_simultaneous_claims_succeeds() {
    let (f, options) = (fixture().await, WriteOptions::default());
    let create = |project: &str| Box::pin(f.registry.create(ingress(project, "/"), &options));
    let (first, second) = tokio::join!(create("a"), create("b"));
    assert_ne!(first.is_ok(), second.is_ok());
}

#[tokio::test]
async fn a_plain_ingress_shares_with_a_warning() {
    let (f, options) = (fixture().await, with_warnings());
    f.registry.create(ingress("production", "/"), &options).await.unwrap();
    assert!(!options.warnings.take().concat().contains("also routes"));
    f.sync().await;
    let mut plain = ingress("plain", "/");
    plain["metadata"]["labels"] = json!({});
    f.registry.create(plain, &options).await.unwrap();
    let warnings = options.warnings.take().concat();
    assert!(warnings.contains("default/production also routes shop.test"), "{warnings}");
}
