//! Tests of the `resize` subresource of pods.

use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::master::{Master, pod};
use crate::rest::{Http, expect};

const POD: &str = "/api/v1/namespaces/default/pods/p";
const RESIZE: &str = "/api/v1/namespaces/default/pods/p/resize";
const STRATEGIC: &str = "application/strategic-merge-patch+json";

/// A master with a Burstable pod on the node `n1`.
async fn start() -> (Master, Http) {
    let (master, http) = Master::with_http().await;
    let mut object = pod("p", Some("n1"));
    object["spec"]["initContainers"] = json!([{"name": "init", "image": "web:1"}]);
    object["spec"]["containers"][0]["resources"] =
        json!({"requests": {"cpu": "100m"}, "limits": {"memory": "64Mi"}});
    master.create(object).await;
    (master, http)
}

fn resources(resources: Value) -> Value {
    json!({"spec": {"containers": [{"name": "main", "resources": resources}]}})
}

fn cpu(request: &str) -> Value {
    resources(json!({"requests": {"cpu": request}}))
}

async fn assert_refused(http: &Http, patch: Value, text: &str) {
    let (code, status) = http.patch(RESIZE, STRATEGIC, &patch).await;
    let message = status["message"].as_str().unwrap_or_default();
    assert!(code.is_client_error() && message.contains(text), "{text}: {status}");
}

/// Creates an object, and waits until the cache has it.
async fn create(http: &Http, path: &str, object: Value) {
    expect(201, http.post(path, &object).await);
    assert_eq!(http.get(path).await.0, StatusCode::OK);
}

#[tokio::test]
async fn resize_changes_only_cpu_and_memory() {
    let (_master, http) = start().await;
    assert_eq!(http.patch(POD, STRATEGIC, &cpu("1")).await.0, StatusCode::UNPROCESSABLE_ENTITY);
    let patched = expect(200, http.patch(RESIZE, STRATEGIC, &cpu("1")).await);
    assert_eq!(patched["spec"]["containers"][0]["resources"]["requests"]["cpu"], "1");
    assert_eq!(patched["metadata"]["generation"], 2);

    let mut object = http.get(RESIZE).await.1;
    let container = &mut object["spec"]["containers"][0];
    container["image"] = json!("other:1");
    container["resources"]["limits"]["memory"] = json!("128Mi");
    container["resizePolicy"] =
        json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
    let updated = expect(200, http.call(Method::PUT, RESIZE, &object).await);
    object["spec"]["containers"][0]["image"] = json!("web:1");
    assert_eq!(updated["spec"], object["spec"]);

    let init = json!([{"name": "init", "resources": {"requests": {"cpu": "1"}}}]);
    let zero = json!({"cpu": "0", "memory": "0"});
    for (patch, text) in [
        (resources(json!({"requests": {"cpu": null}})), "requests cannot be removed"),
        (resources(json!({"limits": {"memory": null}})), "limits cannot be removed"),
        (resources(json!({"limits": {"ephemeral-storage": "1Gi"}})), "only cpu and memory"),
        (resources(json!({"requests": zero, "limits": zero})), "QOS Class may not change"),
        (resources(json!({"requests": {"memory": "1Gi"}})), "less than or equal to"),
        (json!({"spec": {"initContainers": init}}), "non-sidecar init containers"),
        (json!({"spec": {"containers": [{"name": "more"}]}}), "may not be added"),
        (json!({"spec": {"resources": {"requests": {"cpu": "2"}}}}), "pod-level resources"),
    ] {
        assert_refused(&http, patch, text).await;
    }
}

#[tokio::test]
async fn resize_respects_quotas_and_limit_ranges() {
    let (_master, http) = start().await;
    let quotas = "/api/v1/namespaces/default/resourcequotas";
    let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"},
        "spec": {"hard": {"requests.cpu": "1"}}});
    create(&http, quotas, quota).await;
    assert_refused(&http, cpu("2"), "exceeded quota").await;
    assert_eq!(http.patch(RESIZE, STRATEGIC, &cpu("500m")).await.0, StatusCode::OK);
    let quota = http.get(&format!("{quotas}/q")).await.1;
    assert_eq!(quota["status"]["used"]["requests.cpu"], "500m");

    let range = json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "r"},
        "spec": {"limits": [{"type": "Pod", "min": {"cpu": "200m"}}]}});
    create(&http, "/api/v1/namespaces/default/limitranges", range).await;
    assert_refused(&http, cpu("100m"), "minimum cpu usage per Pod").await;
}

#[tokio::test]
async fn resize_rejected_on_small_node() {
    let (_master, http) = start().await;
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
    create(&http, "/api/v1/nodes", node).await;
    let status = json!({"status": {"allocatable": {"cpu": "2"}}});
    expect(200, http.patch("/api/v1/nodes/n1/status", STRATEGIC, &status).await);
    assert_eq!(http.get("/api/v1/nodes").await.0, StatusCode::OK);
    assert_refused(&http, cpu("3"), "allocatable").await;
    assert_eq!(http.patch(RESIZE, STRATEGIC, &cpu("2")).await.0, StatusCode::OK);
}
