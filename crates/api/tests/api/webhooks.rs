//! Tests of conversion webhooks, and of admission across API versions, over REST.

use axum::http::{Method, StatusCode};
use quorate_registry::Consistency;
use serde_json::{Value, json};

use crate::custom::{definition, establish};
use crate::extension_server::{ExtensionServer, Received};
use crate::master::Master;
use crate::rest::{Http, expect};

const ADMISSION: &str = "admissionregistration.k8s.io/v1";

/// `/convert` converts between `v1` and `v1beta1`, where sizes are ten times larger. Other paths
/// are admission webhooks that deny only objects named `bad` and always add a warning.
fn webhook(received: &Received) -> Value {
    let mut review = received.body.clone();
    let request = review["request"].take();
    let mut response = json!({"uid": request["uid"]});
    if received.uri == "/convert" {
        let wanted = request["desiredAPIVersion"].as_str().unwrap();
        let mut objects = request["objects"].clone();
        for object in objects.as_array_mut().unwrap() {
            let size = object["spec"]["size"].as_i64().unwrap();
            let size = if wanted.ends_with("/v1") { size / 10 } else { size * 10 };
            object["spec"]["size"] = size.into();
            object["apiVersion"] = wanted.into();
        }
        response["result"] = json!({"status": "Success"});
        response["convertedObjects"] = objects;
    } else {
        response["allowed"] = (request["name"] != "bad").into();
        response["warnings"] = json!(["mind the lid"]);
        response["auditAnnotations"] = json!({"seen": "yes"});
    }
    review["response"] = response;
    review
}

/// A `Box` CRD with storage version `v1`, a second version `v1beta1` and a conversion webhook.
struct Fixture {
    master: Master,
    http: Http,
    server: ExtensionServer,
    group: &'static str,
}

impl Fixture {
    async fn start(group: &'static str) -> Self {
        let (master, http) = Master::with_http().await;
        let server = ExtensionServer::start(None, webhook).await;
        let mut crd = definition(group);
        for version in crd["spec"]["versions"].as_array_mut().unwrap() {
            version["selectableFields"] = json!([{"jsonPath": ".spec.size"}]);
        }
        crd["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {
            "conversionReviewVersions": ["v1"], "clientConfig": server.client_config("/convert"),
        }});
        establish(&http, &crd).await;
        master.registry.sync_cache(Consistency::Linearizable).await.unwrap();
        Self { master, http, server, group }
    }

    fn path(&self, version: &str, rest: &str) -> String {
        format!("/apis/{}/{version}/namespaces/default/boxes{rest}", self.group)
    }

    /// Returns the status code, the body and the `Warning` headers.
    async fn create(&self, version: &str, name: &str, size: i64) -> (u16, Value, String) {
        let body = json!({"metadata": {"name": name}, "spec": {"size": size}}).to_string();
        let request = self.http.request(Method::POST, &self.path(version, ""), &[], &body);
        let (head, body) = self.http.answer(request).await;
        let warnings = head.headers.get_all("warning").iter();
        let warnings: String = warnings.map(|value| value.to_str().unwrap()).collect();
        (head.status.as_u16(), body, warnings)
    }

    fn rule(&self, version: &str) -> Value {
        json!({
            "apiGroups": [self.group], "apiVersions": [version], "operations": ["*"],
            "resources": ["boxes"],
        })
    }

    /// Adds a validating webhook at `/NAME`.
    async fn add_webhook(&self, name: &str, version: &str, match_policy: &str) {
        let configuration = json!({
            "apiVersion": ADMISSION, "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": name},
            "webhooks": [{
                "name": format!("{name}.example.com"), "sideEffects": "None",
                "clientConfig": self.server.client_config(&format!("/{name}")),
                "admissionReviewVersions": ["v1"], "matchPolicy": match_policy,
                "rules": [self.rule(version)],
            }],
        });
        self.master.add(configuration).await;
    }

    /// For each AdmissionReview since the last call: the path, the version that the client used,
    /// the version that was sent, and the size of the box.
    fn reviews(&self) -> Vec<String> {
        let mut reviews = Vec::new();
        for Received { uri, body, .. } in self.server.take() {
            if uri == "/convert" {
                continue;
            }
            let request = &body["request"];
            let version = |field: &str| request[field]["version"].as_str().unwrap().to_owned();
            assert_eq!(version("requestKind"), version("requestResource"));
            assert_eq!(version("kind"), version("resource"));
            let object = if request["operation"] == "DELETE" { "oldObject" } else { "object" };
            let size = &request[object]["spec"]["size"];
            reviews.push(format!("{uri} {} {} {size}", version("requestKind"), version("kind")));
        }
        reviews.sort();
        reviews
    }
}

#[tokio::test]
async fn conversion_webhook_serves_non_storage_versions() {
    let f = Fixture::start("converted.example.com").await;
    let (code, created, _) = f.create("v1beta1", "a", 30).await;
    assert_eq!((code, &created["spec"]["size"]), (201, &json!(30)), "{created}");
    f.server.take();
    assert_eq!(f.http.get(&f.path("v1", "/a")).await.1["spec"]["size"], 3);
    assert!(f.server.take().is_empty(), "the storage version needs no conversion");
    let change = json!({"spec": {"size": 50}});
    let (code, patched) = f.http.merge(&f.path("v1beta1", "/a"), &change).await;
    assert_eq!((code, &patched["spec"]["size"]), (StatusCode::OK, &json!(50)), "{patched}");
    assert_eq!(f.http.get(&f.path("v1", "/a")).await.1["spec"]["size"], 5);
    let (_, list) = f.http.get(&f.path("v1beta1", "")).await;
    assert_eq!(list["items"][0]["apiVersion"], "converted.example.com/v1beta1");
    assert_eq!(list["items"][0]["spec"]["size"], 50);
}

/// Converts between `v1` and `v1beta1`, where `spec.lid` is called `spec.cover`.
fn rename_lid(received: &Received) -> Value {
    let mut review = received.body.clone();
    let mut request = review["request"].take();
    let wanted = request["desiredAPIVersion"].as_str().unwrap().to_owned();
    let (from, to) = if wanted.ends_with("/v1") { ("cover", "lid") } else { ("lid", "cover") };
    for object in request["objects"].as_array_mut().unwrap() {
        let spec = object["spec"].as_object_mut().unwrap();
        assert!(spec.contains_key("size"), "only whole objects are converted");
        if let Some(lid) = spec.remove(from) {
            spec.insert(to.to_owned(), lid);
        }
        object["apiVersion"] = wanted.as_str().into();
    }
    review["response"] = json!({
        "uid": request["uid"], "result": {"status": "Success"},
        "convertedObjects": request["objects"],
    });
    review
}

#[tokio::test]
async fn apply_works_in_every_converted_version() {
    let group = "applied.example.com";
    let (master, http) = Master::with_http().await;
    let server = ExtensionServer::start(None, rename_lid).await;
    let mut crd = definition(group);
    let beta = &mut crd["spec"]["versions"][1]["schema"]["openAPIV3Schema"];
    beta["properties"]["spec"]["properties"] =
        json!({"size": {"type": "integer"}, "cover": {"type": "string"}});
    crd["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {
        "conversionReviewVersions": ["v1"], "clientConfig": server.client_config("/convert"),
    }});
    establish(&http, &crd).await;
    master.registry.sync_cache(Consistency::Linearizable).await.unwrap();
    let apply = async |version: &str, manager: &str, spec: Value| {
        let path =
            format!("/apis/{group}/{version}/namespaces/default/boxes/a?fieldManager={manager}");
        let body = json!({"spec": spec});
        let (code, object) = http.patch(&path, "application/apply-patch+yaml", &body).await;
        (code.as_u16(), object)
    };

    let spec = json!({"size": 1, "cover": "shut"});
    let (code, created) = apply("v1beta1", "one", spec.clone()).await;
    assert_eq!((code, &created["spec"]), (201, &spec), "{created}");
    assert_eq!(created["metadata"]["managedFields"][0]["apiVersion"], format!("{group}/v1beta1"));
    assert_eq!(apply("v1beta1", "one", spec.clone()).await, (200, created), "nothing changes");

    // The field has one owner under both its names.
    let (code, status) = apply("v1", "two", json!({"lid": "open"})).await;
    assert_eq!((code, &status["details"]["causes"][0]["field"]), (409, &json!(".spec.cover")));
    let (code, forced) = apply("v1", "two&force=true", json!({"lid": "open"})).await;
    assert_eq!((code, &forced["spec"]), (200, &json!({"size": 1, "lid": "open"})), "{forced}");
    let (code, status) = apply("v1beta1", "one", spec).await;
    assert_eq!((code, &status["details"]["causes"][0]["field"]), (409, &json!(".spec.lid")));
    let (code, resized) = apply("v1beta1", "one", json!({"size": 2})).await;
    assert_eq!((code, &resized["spec"]), (200, &json!({"size": 2, "cover": "open"})), "{resized}");
}

#[tokio::test]
async fn field_selectors_match_converted_objects() {
    let f = Fixture::start("selected.example.com").await;
    for (name, size) in [("a", 3), ("b", 4)] {
        assert_eq!(f.create("v1", name, size).await.0, 201);
    }
    let selected =
        |version: &str, size: i64| f.path(version, &format!("?fieldSelector=spec.size%3D{size}"));
    let names = |list: Value| -> Vec<Value> {
        let items = list["items"].as_array().unwrap().iter();
        items.map(|item| item["metadata"]["name"].clone()).collect()
    };
    assert_eq!(names(f.http.get(&selected("v1", 4)).await.1), ["b"]);
    assert_eq!(names(f.http.get(&selected("v1beta1", 40)).await.1), ["b"]);
    assert!(names(f.http.get(&selected("v1beta1", 4)).await.1).is_empty());
    let unselectable = f.path("v1beta1", "?fieldSelector=spec.lid%3Dopen");
    assert_eq!(f.http.get(&unselectable).await.0, StatusCode::BAD_REQUEST);

    let mut watch = f.http.watch(&format!("{}&watch=true", selected("v1beta1", 40))).await;
    assert_eq!(watch.event().await, ("ADDED".to_owned(), "b".to_owned()));
    for (name, spec, event) in [
        ("a", json!({"size": 4}), "ADDED"),
        ("a", json!({"lid": "shut"}), "MODIFIED"),
        ("b", json!({"size": 5}), "DELETED"),
    ] {
        let (path, change) = (f.path("v1", &format!("/{name}")), json!({"spec": spec}));
        f.http.merge(&path, &change).await;
        assert_eq!(watch.event().await, (event.to_owned(), name.to_owned()));
    }
    assert_eq!(f.create("v1", "c", 6).await.0, 201);
    let (_, deleted) = f.http.call(Method::DELETE, &selected("v1beta1", 40), &json!({})).await;
    assert_eq!(names(deleted), ["a"]);
    assert_eq!(watch.event().await, ("DELETED".to_owned(), "a".to_owned()));
    assert_eq!(names(f.http.get(&f.path("v1", "")).await.1), ["b", "c"]);
}

#[tokio::test]
async fn webhook_match_policy_uses_request_version() {
    let f = Fixture::start("matched.example.com").await;
    f.add_webhook("beta", "v1beta1", "Exact").await;
    f.add_webhook("equivalent", "v1", "Equivalent").await;
    f.add_webhook("stable", "v1", "Exact").await;
    assert_eq!(f.create("v1", "a", 3).await.0, 201);
    assert_eq!(f.reviews(), ["/equivalent v1 v1 3", "/stable v1 v1 3"]);
    let in_beta = ["/beta v1beta1 v1beta1 30", "/equivalent v1beta1 v1 3"];
    assert_eq!(f.create("v1beta1", "b", 30).await.0, 201);
    assert_eq!(f.reviews(), in_beta);
    expect(200, f.http.call(Method::DELETE, &f.path("v1beta1", "/a"), &json!({})).await);
    assert_eq!(f.reviews(), in_beta);
}

#[tokio::test]
async fn webhook_warnings_returned_on_allow_and_deny() {
    let f = Fixture::start("warned.example.com").await;
    f.add_webhook("check", "v1", "Equivalent").await;
    for (name, expected) in [("good", 201), ("bad", 400)] {
        let (code, body, warnings) = f.create("v1", name, 3).await;
        assert_eq!((code, warnings.as_str()), (expected, "299 - \"mind the lid\""), "{body}");
    }
}

#[tokio::test]
async fn policies_evaluate_objects_in_matched_version() {
    for (group, match_policy, in_stable) in
        [("exact.example.com", "Exact", 201), ("equivalent.example.com", "Equivalent", 422)]
    {
        let f = Fixture::start(group).await;
        let policy = json!({
            "apiVersion": ADMISSION, "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "p"},
            "spec": {
                "matchConstraints": {
                    "matchPolicy": match_policy, "resourceRules": [f.rule("v1beta1")],
                },
                "validations": [{"expression": "object.spec.size <= 20"}],
            },
        });
        f.master.add(policy).await;
        let binding = json!({
            "apiVersion": ADMISSION, "kind": "ValidatingAdmissionPolicyBinding",
            "metadata": {"name": "b"}, "spec": {"policyName": "p", "validationActions": ["Deny"]},
        });
        f.master.add(binding).await;
        assert_eq!(f.create("v1beta1", "small", 20).await.0, 201, "{match_policy}");
        assert_eq!(f.create("v1beta1", "large", 30).await.0, 422, "{match_policy}");
        assert_eq!(f.create("v1", "large", 3).await.0, in_stable, "{match_policy}");
    }
}

#[tokio::test]
async fn concurrent_converted_applies_all_succeed() {
    let f = &Fixture::start("raced.example.com").await;
    let applies = (0..4).map(|manager| async move {
        let path = f.path("v1beta1", &format!("/a?fieldManager=m{manager}"));
        let body = json!({"spec": {"size": 30}});
        f.http.patch(&path, "application/apply-patch+yaml", &body).await.0.as_u16()
    });
    let mut codes = futures::future::join_all(applies).await;
    codes.sort_unstable();
    assert_eq!(codes, [200, 200, 200, 201]);
}
