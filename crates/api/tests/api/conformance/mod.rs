//! The API behaviour that the Kubernetes conformance tests of releases after 1.20 require, as far
//! as it needs neither controllers nor nodes.

mod extensions;
mod reviews;
mod updates;
mod verbs;

use std::panic::AssertUnwindSafe;

use axum::http::{Method, StatusCode};
use futures::FutureExt as _;
use quorate_objects::{Kind, manifest};
use serde_json::{Value, json};

use crate::master::{Master, pod};
use crate::rest::{Http, Watch};

const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";

/// One YAML list with valid objects of every built-in kind.
const SAMPLES: &str = concat!(
    include_str!("../../../../../tests/manifests/differential/objects/cluster.yaml"),
    include_str!("../../../../../tests/manifests/differential/objects/extensions.yaml"),
    include_str!("../../../../../tests/manifests/differential/objects/network.yaml"),
    include_str!("../../../../../tests/manifests/differential/objects/storage.yaml"),
    include_str!("../../../../../tests/manifests/differential/objects/workloads.yaml"),
);

/// A master, and a client whose requests must succeed.
struct Api {
    master: Master,
    http: Http,
    samples: Vec<Value>,
}

impl Api {
    async fn start() -> Self {
        let master = Master::start().await;
        let http = Http::new(&master);
        let parsed = manifest::parse_yaml(SAMPLES.as_bytes()).unwrap();
        let mut samples = parsed.as_array().unwrap().clone();
        let mut with_volume = pod("sample", None);
        with_volume["spec"]["volumes"] =
            json!([{"name": "inline", "csi": {"driver": "absent.example.com"}}]);
        samples.push(with_volume);
        Self { master, http, samples }
    }

    /// A valid object that depends on no other.
    fn sample(&self, kind: &Kind, namespace: &str, name: &str) -> Value {
        let found = self.samples.iter().find(|sample| sample["kind"] == kind.kind);
        let mut object = found.expect("every kind has a sample").clone();
        object["metadata"] = json!({"name": name});
        match kind.kind {
            "Event" => object["involvedObject"]["namespace"] = namespace.into(),
            "Job" => object["spec"]["suspend"] = true.into(),
            "Secret" => object["immutable"] = false.into(),
            "MutatingWebhookConfiguration" => {
                object["webhooks"][0]["matchConditions"] =
                    json!([{"name": "named", "expression": "has(object.metadata.name)"}]);
            }
            _ => {}
        }
        object
    }

    async fn add_namespace(&self, name: &str) {
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        self.master.add(namespace).await;
    }

    async fn get(&self, path: &str) -> Value {
        succeeded("GET", path, self.http.get(path).await)
    }

    async fn post(&self, path: &str, body: &Value) -> Value {
        succeeded("POST", path, self.http.call(Method::POST, path, body).await)
    }

    async fn put(&self, path: &str, body: &Value) -> Value {
        succeeded("PUT", path, self.http.call(Method::PUT, path, body).await)
    }

    async fn patch(&self, path: &str, media_type: &str, body: &Value) -> Value {
        succeeded("PATCH", path, self.http.patch(path, media_type, body).await)
    }

    async fn delete(&self, path: &str) {
        let options = json!({"propagationPolicy": "Background"});
        succeeded("DELETE", path, self.http.call(Method::DELETE, path, &options).await);
    }

    /// Lists a collection, and watches it from the revision of the list.
    async fn watch(&self, collection: &str) -> Watch {
        let list = self.get(collection).await;
        let revision = list["metadata"]["resourceVersion"].as_str().unwrap();
        self.http.watch(&format!("{collection}?watch=true&resourceVersion={revision}")).await
    }
}

fn succeeded(method: &str, path: &str, (code, body): (StatusCode, Value)) -> Value {
    assert!(code.is_success(), "{method} {path}: {code} {body}");
    body
}

fn group_version_path(kind: &Kind) -> String {
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    format!("/{root}/{}", kind.api_version())
}

/// The path of a kind's collection. A cluster-scoped kind ignores `namespace`.
fn collection(kind: &Kind, namespace: &str) -> String {
    let scope = if kind.namespaced { format!("/namespaces/{namespace}") } else { String::new() };
    format!("{}{scope}/{}", group_version_path(kind), kind.plural)
}

/// Whether `actual` has every field of `wanted`. Lists must be equally long, and null means absent.
fn contains(actual: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(fields) => fields.iter().all(|(key, value)| contains(&actual[key], value)),
        Value::Array(items) => actual.as_array().is_some_and(|found| {
            found.len() == items.len() && found.iter().zip(items).all(|(a, b)| contains(a, b))
        }),
        _ => actual == wanted,
    }
}

/// Changes `object` just enough that it [`contains`] `change`.
fn overlay(object: &mut Value, change: &Value) {
    match (object, change) {
        (Value::Object(fields), Value::Object(changes)) => {
            for (key, value) in changes {
                overlay(fields.entry(key.clone()).or_insert(Value::Null), value);
            }
        }
        (Value::Array(items), Value::Array(changes)) => {
            items.resize(changes.len(), Value::Null);
            for (item, value) in items.iter_mut().zip(changes) {
                overlay(item, value);
            }
        }
        (other, _) => other.clone_from(change),
    }
}

#[track_caller]
fn assert_contains(actual: &Value, wanted: &Value) {
    assert!(contains(actual, wanted), "expected {wanted} in {actual}");
}

/// The first item of `list` that [`contains`] `wanted`.
#[track_caller]
fn item<'a>(list: &'a Value, wanted: &Value) -> &'a Value {
    let found = list.as_array().into_iter().flatten().find(|item| contains(item, wanted));
    found.unwrap_or_else(|| panic!("expected an item with {wanted} in {list}"))
}

/// Asserts that the next event of a watch reports `change`.
async fn assert_modified(watch: &mut Watch, change: &Value) {
    let event = watch.next().await.expect("the watch has ended");
    assert_contains(&event, &json!({"type": "MODIFIED", "object": change}));
}

/// Runs every named case, also after one has panicked, and then reports all that failed.
async fn check_each(cases: impl IntoIterator<Item = (&'static str, impl Future<Output = ()>)>) {
    let mut failures = Vec::new();
    for (name, case) in cases {
        if let Err(panic) = AssertUnwindSafe(Box::pin(case)).catch_unwind().await {
            let message = panic.downcast_ref::<String>().map_or("see above", String::as_str);
            failures.push(format!("{name}: {message}"));
        }
    }
    assert!(failures.is_empty(), "{} cases failed:\n{}", failures.len(), failures.join("\n"));
}
