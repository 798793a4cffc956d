//! Tests of REST write edge cases: no-op writes, concurrent writers and superfluous fields.

use axum::http::{Method, StatusCode};
use quorate_registry::WriteOptions;
use serde_json::{Value, json};

use crate::master::{Master, deployment, pod};
use crate::rest::expect;

const PODS: &str = "/api/v1/namespaces/default/pods";
const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
const AUTOSCALERS: &str = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const APPLY: &str = "application/apply-patch+yaml";

/// Creates a ready pod and a PodDisruptionBudget that allows one eviction.
async fn guarded(master: &Master) {
    let options = WriteOptions::default();
    let mut ready = pod("p", Some("n1"));
    ready["metadata"]["labels"] = json!({"app": "web"});
    master.create(ready.clone()).await;
    ready["status"] =
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
    master.registry.update_status(ready, &options).await.unwrap();
    let mut budget = json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": "b", "namespace": "default"},
        "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}},
    });
    master.create(budget.clone()).await;
    budget["status"] = json!({
        "currentHealthy": 1, "desiredHealthy": 0, "disruptionsAllowed": 1, "expectedPods": 1,
        "observedGeneration": 1,
    });
    master.registry.update_status(budget, &options).await.unwrap();
}

#[tokio::test]
async fn dry_run_eviction_changes_nothing() {
    let (master, http) = Master::with_http().await;
    guarded(&master).await;
    let both = async || {
        let pod = http.get(&format!("{PODS}/p")).await.1;
        (pod, http.get(&format!("{BUDGETS}/b")).await.1)
    };
    let before = both().await;
    let evict = async |query: &str| {
        let path = format!("{PODS}/p/eviction{query}");
        http.post(&path, &json!({"metadata": {"name": "p"}})).await.0
    };
    assert_eq!(evict("?dryRun=All").await, StatusCode::CREATED);
    assert_eq!(evict("?dryRun=Some").await, StatusCode::UNPROCESSABLE_ENTITY);
    assert_eq!(both().await, before);
    assert_eq!(evict("").await, StatusCode::CREATED);
    let (pod, budget) = both().await;
    assert!(pod["metadata"]["deletionTimestamp"].is_string(), "{pod}");
    assert_eq!(budget["status"]["disruptionsAllowed"], 0);
}

#[tokio::test]
async fn dry_run_binding_validates_without_binding() {
    let (master, http) = Master::with_http().await;
    master.create(pod("free", None)).await;
    master.create(pod("bound", Some("n1"))).await;
    let bind = async |pod: &str, dry_run: &str, node: &str| {
        let path = format!("{PODS}/{pod}/binding?dryRun={dry_run}");
        http.post(&path, &json!({"target": {"name": node}})).await.0
    };
    let (_, before) = http.get(&format!("{PODS}/free")).await;
    assert_eq!(bind("free", "All", "n1").await, StatusCode::CREATED);
    assert_eq!(bind("free", "Some", "n1").await, StatusCode::UNPROCESSABLE_ENTITY);
    assert_eq!(bind("bound", "All", "n2").await, StatusCode::CONFLICT);
    assert_eq!(bind("none", "All", "n1").await, StatusCode::NOT_FOUND);
    assert_eq!(http.get(&format!("{PODS}/free")).await.1, before);
}

#[tokio::test]
async fn cluster_scoped_objects_ignore_namespace_field() {
    let (_master, http) = Master::with_http().await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let role = |verb: &str| {
        json!({
            "metadata": {"name": "r", "namespace": "x"},
            "rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": [verb]}],
        })
    };
    let (code, created) = http.post(roles, &role("get")).await;
    assert_eq!((code, created["metadata"].get("namespace")), (StatusCode::CREATED, None));
    let one = format!("{roles}/r");
    let (code, updated) = http.call(Method::PUT, &one, &role("list")).await;
    assert_eq!((code, &updated["rules"][0]["verbs"]), (StatusCode::OK, &json!(["list"])));
    assert_eq!(http.get(&one).await.1["metadata"].get("namespace"), None);
}

#[tokio::test]
async fn cross_version_patches_handle_concurrent_writers() {
    const WRITERS: usize = 8;
    let (_master, http) = Master::with_http().await;
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let autoscaler = json!({
        "metadata": {"name": "web"}, "spec": {"scaleTargetRef": target, "maxReplicas": 5},
    });
    let created = expect(201, http.post(AUTOSCALERS, &autoscaler).await);
    let one = format!("{AUTOSCALERS}/web");
    // A patch without a resourceVersion applies to the latest version and never conflicts.
    let label = |number: usize| json!({"metadata": {"labels": {format!("l{number}"): "x"}}});
    let patches: Vec<Value> = (0..WRITERS).map(label).collect();
    let sent = patches.iter().map(|patch| http.merge(&one, patch));
    for (code, answer) in futures::future::join_all(sent).await {
        assert_eq!(code, StatusCode::OK, "{answer}");
    }
    let (_, mut now) = http.get(&one).await;
    assert_eq!(now["metadata"]["labels"].as_object().unwrap().len(), WRITERS);
    let old = &created["metadata"]["resourceVersion"];
    for revision in [old, &now["metadata"]["resourceVersion"].take()] {
        let merge = json!({"metadata": {"resourceVersion": revision}, "spec": {"maxReplicas": 7}});
        expect(if revision == old { 409 } else { 200 }, http.merge(&one, &merge).await);
    }
    let replace = json!([
        {"op": "replace", "path": "/metadata/resourceVersion", "value": old},
        {"op": "replace", "path": "/spec/maxReplicas", "value": 9},
    ]);
    expect(409, http.patch(&one, "application/json-patch+json", &replace).await);
    assert_eq!(http.get(&one).await.1["spec"]["maxReplicas"], 7);
}

#[tokio::test]
async fn scaling_takes_field_ownership_of_replicas() {
    let (_master, http) = Master::with_http().await;
    let applied = |replicas: i64| {
        let mut web = deployment(json!({"name": "main", "image": "web:1"}));
        web["spec"]["replicas"] = replicas.into();
        web
    };
    let one = format!("{DEPLOYMENTS}/web?fieldManager=applier");
    expect(201, http.patch(&one, APPLY, &applied(1)).await);
    let scale = format!("{DEPLOYMENTS}/web/scale?fieldManager=scaler");
    expect(200, http.merge(&scale, &json!({"spec": {"replicas": 4}})).await);
    let answer = expect(409, http.patch(&one, APPLY, &applied(2)).await);
    let cause = &answer["details"]["causes"][0];
    assert_eq!([&cause["reason"], &cause["field"]], ["FieldManagerConflict", ".spec.replicas"]);
    assert!(cause["message"].as_str().unwrap().contains("scaler"), "{cause}");
}
