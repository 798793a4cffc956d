//! Tests of webhook calls through the registry, with a fake [`Remote`].

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::UserInfo;
use parking_lot::Mutex;
use quorate_objects::kinds;
use serde_json::{Value, json};

use super::breaker::{Breaker, Circuit, PAUSE};
use crate::remote::{Destination, Remote, Target};
use crate::{RegistryOptions, WriteOptions, testing};

/// A fake webhook server whose behaviour depends on the request path. Records the paths called.
#[derive(Default)]
struct Fake(Mutex<Vec<String>>);

#[async_trait::async_trait]
impl Remote for Fake {
    async fn connect_tls(&self, _: &Target) -> Result<Box<dyn quorate_host::Io>, String> {
        unreachable!("webhooks only post")
    }

    async fn post_json(
        &self,
        to: &Target,
        body: Vec<u8>,
        limit: Duration,
    ) -> Result<Vec<u8>, String> {
        let Destination::Service { path, .. } = &to.destination else { unreachable!() };
        self.0.lock().push(path.clone());
        let mut review: Value = serde_json::from_slice(&body).unwrap();
        let mut response = json!({"uid": review["request"]["uid"], "allowed": true});
        match path.as_str() {
            "/down" => return Err("connection refused".to_owned()),
            "/hang" => return Err(format!("timed out after {limit:?}")),
            "/picky" if review["request"]["name"] == "slow" => {
                tokio::time::advance(limit).await;
                return Err("timed out".to_owned());
            }
            "/picky" => {}
            "/wrong-uid" => response["uid"] = "other".into(),
            "/warn" => response["warnings"] = json!(["careful"]),
            "/deny" => {
                response["allowed"] = false.into();
                response["status"] = json!({"code": 403, "message": "no"});
            }
            key => {
                let patch = json!([{"op": "add", "path": format!("/data{key}"), "value": "set"}]);
                response["patch"] = json!(ByteString(patch.to_string().into_bytes()));
                response["patchType"] = "JSONPatch".into();
            }
        }
        review["response"] = response;
        Ok(review.to_string().into_bytes())
    }
}

struct Fixture {
    master: testing::Fixture,
    fake: Arc<Fake>,
}

impl Fixture {
    async fn start() -> Self {
        let master = testing::fixture_with(RegistryOptions::default()).await;
        let fake = Arc::new(Fake::default());
        master.registry.set_remote(fake.clone());
        Self { master, fake }
    }

    /// Returns the stored object and its warnings, once the cache has it.
    async fn create(&self, value: Value) -> Result<(Value, String), String> {
        let options = testing::with_warnings();
        let created = Box::pin(self.master.registry.create(value, &options)).await;
        let created = created.map_err(|error| error.to_string())?;
        self.master.sync().await;
        Ok((created.value(), options.warnings.take().join("\n")))
    }

    /// Adds a configuration with one webhook that matches every request. `fields` are the webhook's
    /// optional fields.
    async fn add(&self, kind: &str, path: &str, mut fields: Value) {
        let all = ["*"];
        fields["name"] = format!("{path}.example.com").into();
        fields["admissionReviewVersions"] = json!(["v1"]);
        fields["sideEffects"] = "None".into();
        fields["rules"] =
            json!([{"apiGroups": all, "apiVersions": all, "operations": all, "resources": all}]);
        fields["clientConfig"]["service"] =
            json!({"namespace": "default", "name": "hook", "path": format!("/{path}")});
        let configuration = json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": format!("{kind}WebhookConfiguration"),
            "metadata": {"name": path},
            "webhooks": [fields],
        });
        self.create(configuration).await.unwrap();
    }
}

fn object(kind: &str, name: &str, app: &str) -> Value {
    let metadata = json!({"name": name, "namespace": "default", "labels": {"app": app}});
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata});
    match kind {
        "Pod" => object["spec"] = json!({"containers": [{"name": "main", "image": "web"}]}),
        "Service" => object["spec"] = json!({"selector": {"app": app}, "ports": [{"port": 443}]}),
        _ => object["data"] = json!({"own": "set"}),
    }
    object
}

#[tokio::test]
async fn mutating_webhooks_run_in_order_and_are_reinvoked_once() {
    let fixture = Fixture::start().await;
    fixture.add("Mutating", "b", json!({"reinvocationPolicy": "IfNeeded"})).await;
    fixture.add("Mutating", "a", json!({"reinvocationPolicy": "IfNeeded"})).await;
    fixture.add("Validating", "warn", json!({})).await;
    let (stored, warnings) = fixture.create(object("ConfigMap", "one", "web")).await.unwrap();
    assert_eq!(stored["data"], json!({"a": "set", "b": "set", "own": "set"}));
    assert_eq!(warnings, "careful");
    assert_eq!(*fixture.fake.0.lock(), ["/a", "/b", "/a", "/warn"]);
}

#[tokio::test]
async fn selectors_and_match_conditions_filter_requests() {
    let fixture = Fixture::start().await;
    let fields = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "default"}},
        "objectSelector": {"matchLabels": {"app": "web"}},
        "matchConditions": [{"name": "named", "expression": "request.name != 'exempt'"}],
    });
    fixture.add("Validating", "deny", fields).await;
    let mut elsewhere = object("ConfigMap", "one", "web");
    elsewhere["metadata"]["namespace"] = "kube-system".into();
    fixture.create(elsewhere).await.unwrap();
    fixture.create(object("ConfigMap", "other", "db")).await.unwrap();
    fixture.create(object("ConfigMap", "exempt", "web")).await.unwrap();
    let error = fixture.create(object("ConfigMap", "one", "web")).await.unwrap_err();
    assert_eq!(error, "admission webhook \"deny.example.com\" denied the request: no");
}

#[tokio::test]
async fn failure_policy_applies_to_failed_calls() {
    let fixture = Fixture::start().await;
    fixture.add("Validating", "down", json!({"failurePolicy": "Ignore"})).await;
    fixture.create(object("ConfigMap", "one", "web")).await.unwrap();
    fixture.add("Validating", "wrong-uid", json!({})).await;
    let error = fixture.create(object("ConfigMap", "two", "web")).await.unwrap_err();
    for part in ["\"wrong-uid.example.com\"", "Service default/hook:443", "response.uid"] {
        assert!(error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn call_uses_configured_timeout() {
    for (fields, expected) in [(json!({}), "10s"), (json!({"timeoutSeconds": 30}), "30s")] {
        let fixture = Fixture::start().await;
        fixture.add("Validating", "hang", fields).await;
        let error = fixture.create(object("ConfigMap", "one", "web")).await.unwrap_err();
        assert!(error.contains(&format!("timed out after {expected}")), "{error}");
    }
}

#[tokio::test]
async fn unreachable_webhook_admits_only_repair_writes() {
    let fixture = Fixture::start().await;
    fixture.add("Mutating", "down", json!({})).await;
    let root_ca = object("ConfigMap", "kube-root-ca.crt", "any");
    for repair in [object("Service", "hook", "hook"), object("Pod", "hook", "hook"), root_ca] {
        let (_, warnings) = fixture.create(repair).await.unwrap();
        assert!(warnings.contains("has no ready endpoint"), "{warnings}");
    }
    let mut elsewhere = object("Pod", "hook", "hook");
    elsewhere["metadata"]["namespace"] = "kube-system".into();
    let map = object("ConfigMap", "web", "hook");
    for other in [object("Service", "web", "hook"), object("Pod", "web", "web"), map, elsewhere] {
        assert!(fixture.create(other).await.unwrap_err().contains("connection refused"));
    }
}

#[tokio::test(start_paused = true)]
async fn circuit_breaker_opens_until_trial_succeeds() {
    let breaker = Breaker::default();
    let [slow, other] = ["slow", "other"].map(|webhook| Circuit {
        webhook: webhook.to_owned(),
        user: String::new(),
        namespace: String::new(),
    });
    breaker.record(&slow, true);
    assert!(breaker.allows(&slow));
    breaker.record(&slow, true);
    assert!(!breaker.allows(&slow));
    assert!(breaker.allows(&other));
    tokio::time::advance(PAUSE).await;
    assert!(breaker.allows(&slow));
    assert!(!breaker.allows(&slow), "only one trial at a time");
    breaker.record(&slow, false);
    assert!(breaker.allows(&slow));
}

#[tokio::test(start_paused = true)]
async fn circuit_breaker_is_per_user_and_namespace() {
    let fixture = Fixture::start().await;
    fixture.add("Validating", "picky", json!({"timeoutSeconds": 1})).await;
    let create = async |user: Option<&str>, namespace: &str, name: &str| {
        let user = user.map(|name| UserInfo { username: Some(name.into()), ..UserInfo::default() });
        let options =
            WriteOptions { user: user.map(Arc::new), dry_run: true, ..WriteOptions::default() };
        let mut map = object("ConfigMap", name, "web");
        map["metadata"]["namespace"] = namespace.into();
        Box::pin(fixture.master.registry.create(map, &options))
            .await
            .map_err(|error| error.to_string())
    };
    for user in [Some("alice"), None] {
        for _ in 0..2 {
            create(user, "default", "slow").await.unwrap_err();
        }
        let error = create(user, "default", "quick").await.unwrap_err();
        assert!(error.contains("keeps timing out"), "{error}");
        create(user, "kube-public", "quick").await.unwrap();
        create(Some("bob"), "default", "quick").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn longer_timeout_resumes_a_suspended_webhook() {
    let fixture = Fixture::start().await;
    fixture.add("Validating", "picky", json!({"timeoutSeconds": 1})).await;
    for _ in 0..2 {
        let error = fixture.create(object("ConfigMap", "slow", "web")).await.unwrap_err();
        assert!(error.contains("/picky?timeout=1s: context deadline exceeded"), "{error}");
    }
    fixture.create(object("ConfigMap", "quick", "web")).await.unwrap_err();
    let stored =
        fixture.master.registry.cache().list(&kinds::VALIDATING_WEBHOOK_CONFIGURATION, None);
    let mut configuration = stored[0].value();
    configuration["webhooks"][0]["timeoutSeconds"] = 10.into();
    fixture.master.update(configuration).await.unwrap();
    fixture.master.sync().await;
    fixture.create(object("ConfigMap", "quick", "web")).await.unwrap();
}
