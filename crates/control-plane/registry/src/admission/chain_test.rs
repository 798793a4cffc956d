//! Tests of the admission chain, against an in-memory store and an in-process webhook server.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::UserInfo;
use parking_lot::Mutex;
use quorate_objects::kinds;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::remote::{Remote, Target};
use crate::testing::{Fixture, TEST_TIMEOUT, fixture_with, pod};
use crate::{DeleteOptions, Registry, RegistryOptions, WriteOptions};

/// Records requests and answers with `patch`. Never answers for an object named `hang`.
#[derive(Default)]
struct Server {
    patch: Value,
    requests: Mutex<Vec<Value>>,
    hanging: Notify,
}

#[async_trait]
impl Remote for Server {
    async fn connect_tls(&self, _: &Target) -> Result<Box<dyn quorate_host::Io>, String> {
        unreachable!("webhooks only post")
    }

    async fn post_json(&self, _: &Target, body: Vec<u8>, _: Duration) -> Result<Vec<u8>, String> {
        let mut review: Value = serde_json::from_slice(&body).unwrap();
        let request = review["request"].take();
        self.requests.lock().push(request.clone());
        if request["name"] == "hang" {
            self.hanging.notify_one();
            std::future::pending::<()>().await;
        }
        review["response"] = json!({"uid": request["uid"], "allowed": true});
        if !self.patch.is_null() {
            review["response"]["patchType"] = "JSONPatch".into();
            review["response"]["patch"] = json!(ByteString(self.patch.to_string().into_bytes()));
        }
        Ok(review.to_string().into_bytes())
    }
}

/// A registry with one mutating webhook for pods and all their subresources.
async fn start(patch: Value) -> (Registry, Arc<Server>, Fixture) {
    let fixture = fixture_with(RegistryOptions::default()).await;
    let registry = fixture.registry.clone();
    let server = Arc::new(Server { patch, ..Server::default() });
    registry.set_remote(server.clone());
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": "test"},
        "webhooks": [{
            "name": "test.example.com", "clientConfig": {"url": "https://webhook.invalid/"},
            "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
            "rules": [{
                "apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"],
                "resources": ["pods", "pods/status", "pods/binding", "pods/eviction"],
            }],
        }],
    });
    fixture.add(configuration).await;
    (registry, server, fixture)
}

#[tokio::test]
async fn mutated_pod_is_defaulted_again() {
    let sidecar =
        json!({"name": "sidecar", "image": "proxy:1", "resources": {"requests": {"cpu": "1"}}});
    let (registry, server, _stop) =
        start(json!([{"op": "add", "path": "/spec/containers/-", "value": sidecar}])).await;
    let mut given = pod("");
    given["metadata"] = json!({"namespace": "default", "generateName": "web-"});
    let created = registry.create(given, &WriteOptions::default()).await.unwrap();
    assert!(created.name().starts_with("web-"));
    let value = created.value();
    assert_eq!(value["spec"]["containers"][1]["imagePullPolicy"], "IfNotPresent");
    assert_eq!(value["status"]["qosClass"], "Burstable");
    let request = server.requests.lock()[0].clone();
    assert!(request["object"]["metadata"]["name"].is_null());
    let user = "system:serviceaccount:kube-system:quorate-controller";
    assert_eq!(request["userInfo"]["username"], user);
}

#[tokio::test]
async fn webhooks_see_token_volume_and_their_containers_get_it() {
    let sidecar = json!({"name": "sidecar", "image": "proxy:1"});
    let (registry, server, _stop) =
        start(json!([{"op": "add", "path": "/spec/containers/-", "value": sidecar}])).await;
    let stored = registry.create(pod("web"), &WriteOptions::default()).await.unwrap().value();
    let seen = server.requests.lock()[0]["object"]["spec"].clone();
    let (spec, mounts) = (&stored["spec"], &seen["containers"][0]["volumeMounts"]);
    assert!(mounts[0]["name"].as_str().unwrap().starts_with("kube-api-access-"));
    assert_eq!(spec["volumes"], seen["volumes"]);
    assert_eq!(spec["volumes"][0]["name"], mounts[0]["name"]);
    assert_eq!(spec["containers"][0]["volumeMounts"], *mounts);
    assert_eq!(spec["containers"][1]["volumeMounts"], *mounts);
}

#[tokio::test]
async fn rejects_invalid_webhook_mutations() {
    for (path, value, expected) in [
        ("/metadata/name", "other", "name"),
        ("/metadata/namespace", "kube-system", "namespace"),
        ("/spec/containers/0/name", "Not Valid", "spec.containers[0].name"),
    ] {
        let (registry, _, _stop) =
            start(json!([{"op": "replace", "path": path, "value": value}])).await;
        let error = registry.create(pod("web"), &WriteOptions::default()).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn internal_status_and_binding_writes_skip_webhooks() {
    let (registry, server, _stop) = start(Value::Null).await;
    let internal = WriteOptions::default();
    let key = registry.create(pod("web"), &internal).await.unwrap().key();
    let mut value = registry.bind(&key, "", "node", &internal).await.unwrap().value();
    value["status"]["message"] = "internal".into();
    let mut value = registry.update_status(value, &internal).await.unwrap().value();
    let user = Some(Arc::new(UserInfo { username: Some("alice".into()), ..UserInfo::default() }));
    value["status"]["message"] = "client".into();
    let client = WriteOptions { user: user.clone(), ..WriteOptions::default() };
    registry.update_status(value, &client).await.unwrap();
    let client = DeleteOptions { user, ..DeleteOptions::default() };
    registry.evict("default", "web", &client).await.unwrap();
    registry.delete(&kinds::POD, "default", "web", &client).await.unwrap();
    let describe = |request: &Value| {
        let text = |field: &str| request[field].as_str().unwrap_or_default().to_owned();
        format!("{}/{}", text("operation"), text("subResource"))
    };
    let seen: Vec<String> = server.requests.lock().iter().map(describe).collect();
    assert_eq!(seen, ["CREATE/", "UPDATE/status", "CREATE/eviction", "DELETE/"]);
}

#[tokio::test]
async fn admission_review_omits_empty_fields() {
    let (registry, server, _stop) = start(Value::Null).await;
    let mut generated = pod("");
    generated["metadata"] = json!({"namespace": "default", "generateName": "web-"});
    registry.create(generated, &WriteOptions::default()).await.unwrap();
    let request = server.requests.lock().remove(0);
    assert_eq!(request["namespace"], "default");
    for field in ["name", "subResource", "requestSubResource"] {
        assert_eq!(request.get(field), None, "{field}");
    }
}

#[tokio::test]
async fn restarted_master_does_not_skip_webhooks() {
    let (first, server, _stop) = start(Value::Null).await;
    let user = Some(Arc::new(UserInfo { username: Some("alice".into()), ..UserInfo::default() }));
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    // The test runtime is single-threaded, so the new registry's cache stays empty until the
    // request yields.
    let restarted = || {
        let store = Arc::clone(&first.inner.store);
        let registry = Registry::start(store, RegistryOptions::default(), cancel.clone());
        registry.set_remote(server.clone());
        assert!(!registry.cache().synced());
        registry
    };
    let write = WriteOptions { user: user.clone(), ..WriteOptions::default() };
    let mut value = restarted().create(pod("web"), &write).await.unwrap().value();
    value["status"]["message"] = "changed".into();
    restarted().update_status(value, &write).await.unwrap();
    let delete = DeleteOptions { user, ..DeleteOptions::default() };
    restarted().delete(&kinds::POD, "default", "web", &delete).await.unwrap();
    let seen: Vec<Value> =
        server.requests.lock().iter().map(|request| request["operation"].clone()).collect();
    assert_eq!(seen, ["CREATE", "UPDATE", "DELETE"]);
}

#[tokio::test]
async fn hanging_webhook_does_not_hold_quota_lock() {
    let (registry, server, fixture) = start(Value::Null).await;
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": {"namespace": "default", "name": "pods"}, "spec": {"hard": {"pods": "5"}},
    });
    fixture.add(quota).await;
    let other = registry.clone();
    let hanging =
        tokio::spawn(async move { other.create(pod("hang"), &WriteOptions::default()).await });
    tokio::time::timeout(TEST_TIMEOUT, server.hanging.notified()).await.unwrap();
    registry.create(pod("web"), &WriteOptions::default()).await.unwrap();
    assert!(!hanging.is_finished());
    hanging.abort();
}
