//! Tests of the Kubernetes REST API over HTTP.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, StatusCode, response};
use http_body_util::BodyExt as _;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use quorate_registry::{DeleteOptions, WriteOptions};
use quorate_store::Store as _;
use serde_json::{Value, json};

use crate::master::{Master, config_map, deployment, pod, soon};

pub const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

/// A plain HTTP client with no Kubernetes-specific logic.
pub struct Http {
    client: Client<HttpConnector, Body>,
    pub base: String,
}

impl Http {
    pub fn new(master: &Master) -> Self {
        let client = Client::builder(TokioExecutor::new()).build_http();
        Self { client, base: master.url() }
    }

    pub async fn send(&self, request: Request<Body>) -> (StatusCode, Value) {
        let (head, value) = self.answer(request).await;
        (head.status, value)
    }

    pub async fn answer(&self, request: Request<Body>) -> (response::Parts, Value) {
        let response = soon("an answer", self.client.request(request)).await.unwrap();
        let (head, body) = response.into_parts();
        let bytes = soon("a body", body.collect()).await.unwrap().to_bytes();
        let value = serde_json::from_slice(&bytes)
            .unwrap_or_else(|_| Value::String(String::from_utf8_lossy(&bytes).into_owned()));
        (head, value)
    }

    pub fn request(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Request<Body> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(Body::from(body.to_owned())).unwrap()
    }

    pub async fn get(&self, path: &str) -> (StatusCode, Value) {
        self.send(self.request(Method::GET, path, &[], "")).await
    }

    pub async fn get_as(&self, path: &str, accept: &str) -> (StatusCode, Value) {
        self.send(self.request(Method::GET, path, &[("accept", accept)], "")).await
    }

    pub async fn call(&self, method: Method, path: &str, body: &Value) -> (StatusCode, Value) {
        self.send(self.request(method, path, &[], &body.to_string())).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> (StatusCode, Value) {
        self.call(Method::POST, path, body).await
    }

    pub async fn merge(&self, path: &str, patch: &Value) -> (StatusCode, Value) {
        self.patch(path, "application/merge-patch+json", patch).await
    }

    pub async fn patch(&self, path: &str, media_type: &str, body: &Value) -> (StatusCode, Value) {
        let headers = [("content-type", media_type)];
        self.send(self.request(Method::PATCH, path, &headers, &body.to_string())).await
    }

    pub async fn watch(&self, path: &str) -> Watch {
        Watch { body: self.open(self.request(Method::GET, path, &[], "")).await, rest: Vec::new() }
    }

    /// The body of a successful response, as it arrives.
    pub async fn open(&self, request: Request<Body>) -> Body {
        let response = soon("an answer", self.client.request(request)).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        Body::new(response.into_body())
    }
}

/// Asserts the status code of a response, and returns its body.
#[track_caller]
pub fn expect(wanted: u16, (code, body): (StatusCode, Value)) -> Value {
    assert_eq!(code.as_u16(), wanted, "{body}");
    body
}

/// Asserts the status code of an error response, and that its message contains `words`.
#[track_caller]
pub fn expect_error(wanted: u16, words: &str, response: (StatusCode, Value)) {
    let status = expect(wanted, response);
    assert!(status["message"].as_str().unwrap().contains(words), "{status}");
}

pub struct Watch {
    body: Body,
    rest: Vec<u8>,
}

impl Watch {
    /// The next event, or `None` once the server has closed the watch.
    pub async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let frame = soon("an event", self.body.frame()).await?;
            self.rest.extend_from_slice(frame.unwrap().data_ref().unwrap());
        }
    }

    pub async fn event(&mut self) -> (String, String) {
        let event = self.next().await.expect("the watch has ended");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        (text(&event["type"]), text(&event["object"]["metadata"]["name"]))
    }
}

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test]
async fn create_get_update_patch_delete_over_rest() {
    let (_master, http) = Master::with_http().await;
    let created = expect(201, http.post(MAPS, &config_map("a", "1")).await);
    let one = format!("{MAPS}/a");
    assert_eq!(http.get(&one).await, (StatusCode::OK, created.clone()));

    let mut changed = created.clone();
    changed["data"]["key"] = "2".into();
    assert_eq!(expect(200, http.call(Method::PUT, &one, &changed).await)["data"]["key"], "2");
    assert_eq!(expect(409, http.call(Method::PUT, &one, &changed).await)["reason"], "Conflict");

    let (code, patched) = http.merge(&one, &json!({"data": {"more": "3"}})).await;
    assert_eq!((code, &patched["data"]["more"]), (StatusCode::OK, &json!("3")));
    let operations = json!([{"op": "remove", "path": "/data/more"}]);
    let (code, patched) = http.patch(&one, "application/json-patch+json", &operations).await;
    assert_eq!((code, patched["data"].get("more")), (StatusCode::OK, None));
    let impossible = json!([{"op": "test", "path": "/data/key", "value": "9"}]);
    let (code, status) = http.patch(&one, "application/json-patch+json", &impossible).await;
    assert_eq!((code, &status["reason"]), (StatusCode::UNPROCESSABLE_ENTITY, &json!("Invalid")));
    expect(415, http.patch(&one, "text/plain", &json!({})).await);

    let wrong = json!({"preconditions": {"uid": "another"}});
    assert_eq!(http.call(Method::DELETE, &one, &wrong).await.0, StatusCode::CONFLICT);
    let (code, status) = http.send(http.request(Method::DELETE, &one, &[], "")).await;
    assert_eq!((code, &status["status"]), (StatusCode::OK, &json!("Success")));
    let status = expect(404, http.get(&one).await);
    assert_eq!(status["message"], "configmaps \"a\" not found");
    assert_eq!(status["details"], json!({"name": "a", "kind": "configmaps"}));
}

#[tokio::test]
async fn paginated_list_stays_at_one_revision() {
    let (master, http) = Master::with_http().await;
    for name in ["a", "b", "c", "d"] {
        master.create(config_map(name, "1")).await;
    }
    let (_, first) = http.get(&format!("{MAPS}?limit=2")).await;
    assert_eq!(first["items"].as_array().unwrap().len(), 2);
    assert_eq!(first["metadata"]["remainingItemCount"], 2);
    // Later pages do not reflect creates or deletes made after the first page.
    master.create(config_map("bb", "1")).await;
    let kind = &quorate_objects::kinds::CONFIG_MAP;
    master.registry.delete(kind, "default", "d", &DeleteOptions::default()).await.unwrap();
    let token = first["metadata"]["continue"].as_str().unwrap();
    let second = expect(200, http.get(&format!("{MAPS}?limit=5&continue={token}")).await);
    assert_eq!(second["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
    let names: Vec<_> =
        second["items"].as_array().unwrap().iter().map(|o| &o["metadata"]["name"]).collect();
    assert_eq!(names, ["c", "d"]);

    let revision = first["metadata"]["resourceVersion"].as_str().unwrap();
    let exact = format!("{MAPS}?resourceVersion={revision}&resourceVersionMatch=Exact");
    assert_eq!(http.get(&exact).await.1["items"].as_array().unwrap().len(), 4);
    let newer = format!("{MAPS}?resourceVersion={revision}&resourceVersionMatch=NotOlderThan");
    let (_, newer) = http.get(&newer).await;
    assert_eq!(newer["items"][2]["metadata"]["name"], "bb");
    let status = expect(504, http.get(&format!("{MAPS}?resourceVersion=999999")).await);
    assert_eq!(status["details"]["causes"][0]["reason"], "ResourceVersionTooLarge");
    // A newly started master can continue the list from the store's history, until that is
    // compacted.
    let knowing = Master::on(master.store.clone()).await;
    let young = Http::new(&knowing);
    let again = format!("{MAPS}?limit=5&continue={token}");
    assert_eq!(young.get(&again).await.1["items"], second["items"]);
    master.store.compact(master.registry.cache().revision(), false).await.unwrap();
    let forgetful = Master::on(master.store.clone()).await;
    let young = Http::new(&forgetful);
    let (code, status) = young.get(&format!("{MAPS}?limit=5&continue=1:default/a")).await;
    assert_eq!((code, &status["reason"]), (StatusCode::GONE, &json!("Expired")));
    // The error's token continues at the same object, at the newest revision.
    let token = status["metadata"]["continue"].as_str().unwrap();
    let rest = expect(200, young.get(&format!("{MAPS}?continue={token}")).await);
    let (_, all) = young.get(MAPS).await;
    assert_eq!(rest["items"].as_array().unwrap().last(), all["items"].as_array().unwrap().last());
}

#[tokio::test]
async fn reviews_have_no_table() {
    let (_master, http) = Master::with_http().await;
    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let only_table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    for (accept, code) in [(only_table, StatusCode::NOT_ACCEPTABLE), (TABLE, StatusCode::CREATED)] {
        let request = http.request(Method::POST, path, &[("accept", accept)], "{}");
        assert_eq!(http.send(request).await.0, code, "{accept}");
    }
}

#[tokio::test]
async fn only_service_accounts_may_discover_the_token_issuer() {
    let (_master, http) = Master::with_roles().await;
    let (_, configuration) = http.get("/.well-known/openid-configuration").await;
    let text = |field: &str| configuration[field].as_str().unwrap();
    let path = text("jwks_uri").strip_prefix(text("issuer")).unwrap();
    // This also waits for the cache to have the default roles.
    assert_eq!(http.get(path).await.1["keys"][0]["alg"], "ES256");
    for (user, code) in [("system:serviceaccount:default:a", 200), ("jane", 403)] {
        let request = http.request(Method::GET, path, &[("impersonate-user", user)], "");
        assert_eq!(http.send(request).await.0.as_u16(), code, "{user}");
    }
}

#[tokio::test]
async fn accept_header_selects_response_format() {
    let (master, http) = Master::with_http().await;
    master.create(config_map("a", "1")).await;
    let (_, table) = http.get_as(MAPS, TABLE).await;
    assert_eq!((&table["kind"], &table["rows"][0]["cells"][0]), (&json!("Table"), &json!("a")));
    let partial = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    let (_, list) = http.get_as(MAPS, partial).await;
    assert_eq!(list["kind"], "PartialObjectMetadataList");
    assert_eq!(list["items"][0]["metadata"]["labels"]["app"], "a");
    let (_, yaml) = http.get_as(&format!("{MAPS}/a"), "application/yaml").await;
    assert!(yaml.as_str().unwrap().contains("kind: ConfigMap"), "{yaml}");
    assert_eq!(http.get_as(MAPS, "image/png").await.0, StatusCode::NOT_ACCEPTABLE);
}

#[tokio::test]
async fn watch_tracks_objects_entering_and_leaving_selector() {
    let (master, http) = Master::with_http().await;
    let options = WriteOptions::default();
    let created = master.create(config_map("a", "1")).await;
    let mut all = http.watch(&format!("{MAPS}?watch=true")).await;
    assert_eq!(all.event().await, ("ADDED".into(), "a".into()));
    let path = format!("{MAPS}?watch=1&labelSelector=app%3Da&resourceVersion={}", created.revision);
    let mut selected = http.watch(&path).await;
    let mut other = config_map("a", "2");
    other["metadata"]["labels"]["app"] = "b".into();
    master.registry.update(other, &options).await.unwrap();
    assert_eq!(all.event().await, ("MODIFIED".into(), "a".into()));
    let event = selected.next().await.unwrap();
    assert_eq!(event["type"], "DELETED");
    // The event has the object's previous state, with the revision at which it stopped matching.
    assert_eq!(event["object"]["metadata"]["labels"]["app"], "a");
    let left = event["object"]["metadata"]["resourceVersion"].as_str().unwrap();
    assert!(left.parse::<u64>().unwrap() > created.revision);
    master.registry.update(config_map("a", "3"), &options).await.unwrap();
    assert_eq!(selected.event().await, ("ADDED".into(), "a".into()));
}

#[tokio::test]
async fn watch_on_named_object_keeps_field_selector() {
    let (master, http) = Master::with_http().await;
    master.add(config_map("a", "1")).await;
    let path =
        |fields: &str| format!("{MAPS}/a?watch=true&timeoutSeconds=1&fieldSelector={fields}");
    for fields in ["", "metadata.name%3Da", "metadata.namespace%3Ddefault"] {
        assert_eq!(http.watch(&path(fields)).await.event().await, ("ADDED".into(), "a".into()));
    }
    for fields in ["metadata.name%3Db", "metadata.namespace!%3Ddefault"] {
        assert!(http.watch(&path(fields)).await.next().await.is_none(), "{fields}");
    }
}

#[tokio::test]
async fn watch_list_sends_initial_and_periodic_bookmarks() {
    let (master, http) = Master::with_http().await;
    master.create(config_map("a", "1")).await;
    let path = format!(
        "{MAPS}?watch=true&allowWatchBookmarks=true&sendInitialEvents=true&\
         resourceVersionMatch=NotOlderThan"
    );
    let mut watch = http.watch(&path).await;
    assert_eq!(watch.event().await, ("ADDED".into(), "a".into()));
    let end = watch.next().await.unwrap();
    assert_eq!(end["type"], "BOOKMARK");
    assert_eq!(end["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    let later = watch.next().await.unwrap();
    assert_eq!(later["type"], "BOOKMARK");
    assert!(later["object"]["metadata"].get("annotations").is_none());
    expect(422, http.get(&format!("{MAPS}?watch=true&sendInitialEvents=true")).await);
}

#[tokio::test]
async fn watch_ends_on_compaction_or_timeout() {
    let first = Master::start().await;
    first.create(config_map("a", "1")).await;
    first.store.compact(first.store.status().revision, false).await.unwrap();
    let master = Master::on(first.store.clone()).await;
    let http = Http::new(&master);
    let mut old = http.watch(&format!("{MAPS}?watch=true&resourceVersion=1")).await;
    let event = old.next().await.unwrap();
    assert_eq!((&event["type"], &event["object"]["code"]), (&json!("ERROR"), &json!(410)));
    assert_eq!(event["object"]["reason"], "Expired");
    assert!(old.next().await.is_none());
    let revision = first.registry.cache().revision();
    let path = format!("{MAPS}?watch=true&timeoutSeconds=1&resourceVersion={revision}");
    let mut short = http.watch(&path).await;
    assert!(short.next().await.is_none());
}

#[tokio::test]
async fn field_validation_rejects_warns_or_ignores() {
    let (_master, http) = Master::with_http().await;
    let mut wrong = config_map("a", "1");
    wrong["dta"] = json!({});
    let path = |validation: &str| format!("{MAPS}?dryRun=All&fieldValidation={validation}");
    let response = http.post(&path("Strict"), &wrong).await;
    expect_error(400, "strict decoding error: unknown field \"dta\"", response);
    let request = http.request(Method::POST, &path("Warn"), &[], &wrong.to_string());
    let response = http.client.request(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::CREATED);
    assert_eq!(response.headers()["warning"], "299 - \"unknown field \\\"dta\\\"\"");
    let (code, created) = http.post(&path("Ignore"), &wrong).await;
    assert_eq!((code, created.get("dta")), (StatusCode::CREATED, None));
    // These were dry runs, so nothing was stored.
    assert_eq!(http.get(&format!("{MAPS}/a")).await.0, StatusCode::NOT_FOUND);
    let twice = r#"{"metadata": {"name": "a"}, "data": {}, "data": {}}"#;
    let request = http.request(Method::POST, &path("Strict"), &[], twice);
    assert_eq!(http.send(request).await.0, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn patch_warns_about_unknown_fields() {
    let (master, http) = Master::with_http().await;
    master.add(config_map("a", "1")).await;
    let warning = Some("299 - \"unknown field \\\"dta\\\"\"");
    let merge = ("application/merge-patch+json", r#"{"dta": "x"}"#);
    let list = ("application/json-patch+json", r#"[{"op": "add", "path": "/dta", "value": "x"}]"#);
    for ((media_type, body), validation, wanted) in
        [(merge, "Warn", warning), (list, "Warn", warning), (merge, "Ignore", None)]
    {
        let path = format!("{MAPS}/a?fieldValidation={validation}");
        let request = http.request(Method::PATCH, &path, &[("content-type", media_type)], body);
        let (head, patched) = http.answer(request).await;
        assert_eq!((head.status, patched.get("dta")), (StatusCode::OK, None));
        assert_eq!(head.headers.get("warning").map(|text| text.to_str().unwrap()), wanted);
    }
}

#[tokio::test]
async fn replication_controller_has_scale_subresource() {
    let (_master, http) = Master::with_http().await;
    let template = json!({
        "metadata": {"labels": {"app": "a"}},
        "spec": {"containers": [{"name": "main", "image": "web:1"}]},
    });
    let body = json!({"metadata": {"name": "a"}, "spec": {"template": template}}).to_string();
    let all = "/api/v1/namespaces/default/replicationcontrollers";
    let response = http.client.request(http.request(Method::POST, all, &[], &body)).await.unwrap();
    assert_eq!(response.status(), StatusCode::CREATED);
    assert_eq!(response.headers().get("warning"), None);
    let path = format!("{all}/a/scale");
    let scale = expect(200, http.merge(&path, &json!({"spec": {"replicas": 4}})).await);
    assert_eq!(scale["status"]["selector"], "app=a");
    assert_eq!(http.get(&format!("{all}/a")).await.1["spec"]["replicas"], 4);
}

#[tokio::test]
async fn scale_subresource_updates_deployment_replicas() {
    let (_master, http) = Master::with_http().await;
    let deployment = deployment(json!({"name": "main", "image": "web:1"}));
    let all = "/apis/apps/v1/namespaces/default/deployments";
    expect(201, http.post(all, &deployment).await);
    let path = format!("{all}/web/scale");
    let (code, scale) = http.merge(&path, &json!({"spec": {"replicas": 4}})).await;
    assert_eq!((code, &scale["spec"]["replicas"]), (StatusCode::OK, &json!(4)));
    assert_eq!(scale["status"]["selector"], "app=web");
    assert_eq!(http.get(&format!("{all}/web")).await.1["spec"]["replicas"], 4);
    expect(422, http.merge(&path, &json!({"spec": {"replicas": -1}})).await);
    // Writing back the current Scale is a no-op and can be repeated; a stale resourceVersion
    // conflicts.
    expect(200, http.call(Method::PUT, &path, &scale).await);
    assert_eq!(http.call(Method::PUT, &path, &scale).await.0, StatusCode::OK);
    let (_, mut old) = http.get(&path).await;
    old["metadata"]["resourceVersion"] = "1".into();
    assert_eq!(http.call(Method::PUT, &path, &old).await.0, StatusCode::CONFLICT);
}

/// Without TLS, every client that can reach a master is an administrator.
#[tokio::test]
async fn cross_origin_writes_are_forbidden() {
    let (_master, http) = Master::with_http().await;
    let body = config_map("a", "1").to_string();
    let send =
        |headers: &[(&str, &str)]| http.send(http.request(Method::POST, MAPS, headers, &body));
    let evil = "http://evil.example";
    expect(403, send(&[("origin", evil)]).await);
    // DNS rebinding: the page's host name may resolve to this machine.
    expect(403, send(&[("origin", evil), ("host", "evil.example")]).await);
    expect(201, send(&[("origin", http.base.as_str())]).await);
}

#[tokio::test]
async fn binds_pod_and_deletes_collection() {
    let (master, http) = Master::with_http().await;
    for name in ["a", "b"] {
        master.create(pod(name, None)).await;
    }
    let pods = "/api/v1/namespaces/default/pods";
    let binding = json!({"target": {"kind": "Node", "name": "n1"}});
    expect(201, http.post(&format!("{pods}/a/binding"), &binding).await);
    let (_, list) = http.get(&format!("{pods}?fieldSelector=spec.nodeName%3Dn1")).await;
    assert_eq!(list["items"].as_array().unwrap().len(), 1);
    let other = json!({"target": {"name": "n2"}});
    expect(409, http.post(&format!("{pods}/a/binding"), &other).await);
    let path = format!("{pods}?gracePeriodSeconds=0");
    let (code, deleted) = http.send(http.request(Method::DELETE, &path, &[], "")).await;
    assert_eq!((code, &deleted["kind"]), (StatusCode::OK, &json!("PodList")));
    assert_eq!(http.get(pods).await.1["items"], json!([]));
}

#[tokio::test]
async fn rejects_deletecollection_of_and_across_namespaces() {
    let (master, http) = Master::with_http().await;
    master.create(pod("p", None)).await;
    for path in ["/api/v1/namespaces", "/api/v1/pods", "/apis/apps/v1/deployments"] {
        let (code, status) = http.send(http.request(Method::DELETE, path, &[], "")).await;
        assert_eq!(code, StatusCode::METHOD_NOT_ALLOWED, "{path}: {status}");
    }
    for path in ["/api/v1/namespaces/default", "/api/v1/namespaces/default/pods/p"] {
        let (code, object) = http.get(path).await;
        assert_eq!((code, object["metadata"].get("deletionTimestamp")), (StatusCode::OK, None));
    }
}

#[tokio::test]
async fn ephemeral_containers_can_only_be_added() {
    let (master, http) = Master::with_http().await;
    master.create(pod("p", None)).await;
    let path = "/api/v1/namespaces/default/pods/p/ephemeralcontainers";
    let add = json!({"spec": {"ephemeralContainers": [{"name": "debug", "image": "tools:1"}]}});
    let strategic = "application/strategic-merge-patch+json";
    let patched = expect(200, http.patch(path, strategic, &add).await);
    assert_eq!(patched["spec"]["ephemeralContainers"][0]["name"], "debug");
    let other = json!({"spec": {"nodeName": "n1"}});
    assert_eq!(http.patch(path, strategic, &other).await.1["spec"].get("nodeName"), None);
    let none = json!({"spec": {"ephemeralContainers": null}});
    expect(422, http.merge(path, &none).await);
}

#[tokio::test]
async fn autoscalers_are_served_in_two_versions() {
    let (_master, http) = Master::with_http().await;
    let all = |version: &str| {
        format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers")
    };
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let autoscaler = json!({
        "metadata": {"name": "web"},
        "spec": {"scaleTargetRef": target, "maxReplicas": 5, "targetCPUUtilizationPercentage": 80},
    });
    let created = expect(201, http.post(&all("v1"), &autoscaler).await);
    assert_eq!(created["apiVersion"], "autoscaling/v1");
    let (_, stored) = http.get(&format!("{}/web", all("v2"))).await;
    assert_eq!(stored["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 80);
    let patch = json!({"spec": {"targetCPUUtilizationPercentage": 70}});
    let one = format!("{}/web", all("v1"));
    expect(200, http.merge(&one, &patch).await);
    let (_, list) = http.get(&all("v1")).await;
    assert_eq!(list["items"][0]["spec"]["targetCPUUtilizationPercentage"], 70);
}

/// Dashboards and client-go's newer event recorder use the `events.k8s.io` group.
#[tokio::test]
async fn events_are_served_in_two_groups() {
    let (_master, http) = Master::with_http().await;
    let all = "/apis/events.k8s.io/v1/namespaces/default/events";
    let regarding = json!({"kind": "Pod", "namespace": "default", "name": "p"});
    let event = json!({
        "metadata": {"name": "e"}, "regarding": regarding, "note": "too late", "reason": "Late",
        "eventTime": "2026-01-01T00:00:00.000000Z", "reportingController": "c", "type": "Normal",
        "reportingInstance": "c-1", "action": "Wait",
    });
    assert_eq!(expect(201, http.post(all, &event).await)["note"], "too late");
    let (_, stored) = http.get("/api/v1/namespaces/default/events/e").await;
    assert_eq!((&stored["message"], &stored["involvedObject"]), (&json!("too late"), &regarding));
    let series = json!({"series": {"count": 2, "lastObservedTime": "2026-01-01T00:00:01.000000Z"}});
    let strategic = "application/strategic-merge-patch+json";
    let (code, patched) = http.patch(&format!("{all}/e"), strategic, &series).await;
    assert_eq!((code, &patched["series"]["count"]), (StatusCode::OK, &json!(2)), "{patched}");
    let everywhere = "/apis/events.k8s.io/v1/events?fieldSelector=regarding.name%3D";
    let (_, list) = http.get(&format!("{everywhere}p")).await;
    assert_eq!([&list["apiVersion"], &list["kind"]], ["events.k8s.io/v1", "EventList"]);
    assert_eq!(list["items"], json!([patched]));
    assert_eq!(http.get(&format!("{everywhere}q")).await.1["items"], json!([]));
    let (_, table) = http.get_as(&format!("{all}?includeObject=Object"), TABLE).await;
    assert_eq!(table["rows"][0]["object"], patched);
    let seen = http.watch(&format!("{all}?watch=true")).await.next().await.unwrap();
    assert_eq!(seen["object"], patched);
    let (_, found) = http.get("/apis/events.k8s.io/v1").await;
    assert_eq!(found["resources"][0]["name"], "events");
    let (_, document) = http.get("/openapi/v3/apis/events.k8s.io/v1").await;
    let schema = &document["components"]["schemas"]["io.k8s.api.events.v1.Event"];
    assert_eq!(schema["x-kubernetes-group-version-kind"][0]["group"], "events.k8s.io");
}

#[tokio::test]
async fn unserved_kubernetes_resources_are_refused_by_name() {
    let (_master, http) = Master::with_http().await;
    for (group, resource) in [
        ("admissionregistration.k8s.io", "mutatingadmissionpolicies"),
        ("certificates.k8s.io", "clustertrustbundles"),
        ("metrics.k8s.io", "nodes"),
        ("resource.k8s.io", "deviceclasses"),
        ("storagemigration.k8s.io", "storageversionmigrations"),
    ] {
        let (code, status) = http.get(&format!("/apis/{group}/v1/{resource}")).await;
        assert_eq!((code, &status["reason"]), (StatusCode::NOT_FOUND, &json!("NotFound")));
        let expected = format!("does not serve {resource} of {group}/v1;");
        assert!(status["message"].as_str().unwrap().contains(&expected), "{status}");
    }
}

#[tokio::test]
async fn client_errors_match_kubernetes_status() {
    let (_master, http) = Master::with_http().await;
    for path in ["/api/v1/unicorns", "/apis/none/v1", "/apis/apps/v9/deployments", "/nowhere"] {
        let (code, status) = http.get(path).await;
        assert_eq!((code, &status["kind"]), (StatusCode::NOT_FOUND, &json!("Status")), "{path}");
        assert_eq!(status["message"], "the server could not find the requested resource");
    }
    let (code, status) = http.get(&format!("{MAPS}?fieldSelector=data.x%3D1")).await;
    assert_eq!((code, &status["reason"]), (StatusCode::BAD_REQUEST, &json!("BadRequest")));
    expect(400, http.send(http.request(Method::POST, MAPS, &[], "{\"metadata\":")).await);
    let protobuf = [("content-type", "application/x-unknown")];
    expect(415, http.send(http.request(Method::POST, MAPS, &protobuf, "x")).await);
    let large = "x".repeat(quorate_api::MAX_REQUEST_BYTES + 1);
    let (code, status) = http.send(http.request(Method::POST, MAPS, &[], &large)).await;
    assert_eq!((code, &status["code"]), (StatusCode::PAYLOAD_TOO_LARGE, &json!(413)));
    expect(400, http.call(Method::PUT, &format!("{MAPS}/b"), &config_map("a", "1")).await);
    let named = json!({"metadata": {"name": "a"}});
    let status = expect(404, http.post("/api/v1/namespaces/none/configmaps", &named).await);
    assert_eq!(status["message"], "namespaces \"none\" not found");
}

#[tokio::test]
async fn serves_health_and_discovery_endpoints() {
    let (_master, http) = Master::with_http().await;
    for path in ["/healthz", "/livez", "/readyz", "/readyz/leader"] {
        assert_eq!(http.get(path).await, (StatusCode::OK, json!("ok")), "{path}");
    }
    let (_, verbose) = http.get("/readyz?verbose&exclude=ping").await;
    let text = verbose.as_str().unwrap();
    assert!(text.contains("[+]caches ok\n") && text.contains("readyz check passed"), "{text}");
    assert_eq!(http.get("/readyz/nothing").await.0, StatusCode::NOT_FOUND);
    let (_, groups) = http.get("/apis").await;
    assert!(groups["groups"].as_array().unwrap().iter().any(|group| group["name"] == "apps"));
    let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let (_, list) = http.get_as("/api", aggregated).await;
    assert_eq!(list["items"][0]["versions"][0]["version"], "v1");
    assert_eq!(http.get("/version").await.1["major"], "1");
}

#[tokio::test]
async fn http1_and_http2_share_the_port() {
    let master = Master::start().await;
    let client: Client<_, Body> =
        Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let request = Request::get(format!("{}/livez", master.url())).body(Body::empty()).unwrap();
    let response = soon("an answer", client.request(request)).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.version(), axum::http::Version::HTTP_2);
    assert_eq!(Http::new(&master).get("/livez").await.0, StatusCode::OK);
}

#[tokio::test]
async fn server_shutdown_closes_watches() {
    let (mut master, http) = Master::with_http().await;
    let mut watch = http.watch(&format!("{MAPS}?watch=true")).await;
    tokio::time::timeout(Duration::from_secs(15), master.stop_server()).await.unwrap();
    assert!(watch.next().await.is_none());
}

#[tokio::test]
async fn component_statuses_are_served() {
    let (_master, http) = Master::with_http().await;
    let all = "/api/v1/componentstatuses";
    let (_, list) = http.get(&format!("{all}?fieldSelector=metadata.name%3Detcd-0")).await;
    let (_, one) = http.get(&format!("{all}/etcd-0")).await;
    assert_eq!(list["items"], json!([one]));
    let (_, table) = http.get_as(all, TABLE).await;
    assert_eq!(table["rows"][2]["cells"], json!(["scheduler", "Healthy", "ok"]));
    assert_eq!(http.get(&format!("{all}/none")).await.0, StatusCode::NOT_FOUND);
}
