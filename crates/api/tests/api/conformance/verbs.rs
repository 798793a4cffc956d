//! Tests of discovery and the standard verbs for every built-in kind, and of paging.

use axum::http::StatusCode;
use quorate_objects::{Kind, kinds};
use serde_json::{Value, json};

use super::{
    Api, MERGE, STRATEGIC, assert_contains, assert_modified, check_each, collection,
    group_version_path, item, overlay,
};

const CHOSEN: &str = "labelSelector=chosen%3Dtrue";

fn names(list: &Value) -> Vec<&str> {
    let items = list["items"].as_array().unwrap();
    items.iter().map(|object| object["metadata"]["name"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn every_kind_is_discovered() {
    let api = Api::start().await;
    check_each(kinds::builtin().iter().map(|kind| (kind.kind, check_discovery(&api, kind)))).await;
}

async fn check_discovery(api: &Api, kind: &Kind) {
    let version = json!({"groupVersion": kind.api_version(), "version": kind.version});
    if kind.group.is_empty() {
        item(&api.get("/api").await["versions"], &json!(kind.version));
    } else {
        let all = api.get("/apis").await;
        item(&item(&all["groups"], &json!({"name": kind.group}))["versions"], &version);
        item(&api.get(&format!("/apis/{}", kind.group)).await["versions"], &version);
    }
    let list = api.get(&group_version_path(kind)).await;
    assert_eq!(list["groupVersion"], kind.api_version());
    item(&list["resources"], &json!({"name": kind.plural, "namespaced": kind.namespaced}));
    if kind.has_status {
        item(&list["resources"], &json!({"name": format!("{}/status", kind.plural)}));
    }
}

#[tokio::test]
async fn every_kind_supports_the_standard_verbs() {
    let api = Api::start().await;
    // These two change what the master serves, and have tests of their own.
    let extensions = ["APIService", "CustomResourceDefinition"];
    let plain = kinds::builtin().iter().filter(|kind| !extensions.contains(&kind.kind));
    check_each(plain.map(|kind| (kind.kind, check_verbs(&api, kind)))).await;
}

/// Creates an object, reads it back, and returns its path.
async fn create(api: &Api, kind: &Kind, namespace: &str, name: &str, chosen: bool) -> String {
    let mut object = api.sample(kind, namespace, name);
    object["metadata"]["labels"] = json!({"chosen": chosen.to_string()});
    let all = collection(kind, namespace);
    let created = api.post(&all, &object).await;
    let uid = created["metadata"]["uid"].as_str().unwrap();
    let path = format!("{all}/{name}");
    assert_contains(&api.get(&path).await, &json!({"metadata": {"name": name, "uid": uid}}));
    path
}

async fn is_deleted(api: &Api, kind: &Kind, path: &str) -> bool {
    let (code, object) = api.http.get(path).await;
    // No controller runs here to remove the finalizers of these kinds.
    if ["Namespace", "PersistentVolume", "PersistentVolumeClaim"].contains(&kind.kind) {
        return object["metadata"]["deletionTimestamp"].is_string();
    }
    code == StatusCode::NOT_FOUND
}

async fn check_verbs(api: &Api, kind: &Kind) {
    let [a, b, c] = match kind.kind {
        "IPAddress" => ["255.255.255.255", "fe80::42:1dff:fe84:f9e2", "198.51.100.1"],
        _ => ["a", "b", "c"],
    };
    let (namespace, elsewhere) = (kind.plural, format!("{}2", kind.plural));
    api.add_namespace(namespace).await;
    let first = create(api, kind, namespace, a, true).await;
    let second = create(api, kind, namespace, b, true).await;
    let mut spared = vec![create(api, kind, namespace, c, false).await];
    if kind.namespaced {
        api.add_namespace(&elsewhere).await;
        spared.push(create(api, kind, &elsewhere, a, true).await);
        let everywhere = format!("{}/{}?{CHOSEN}", group_version_path(kind), kind.plural);
        let list = api.get(&everywhere).await;
        let mut found = names(&list);
        found.sort_unstable();
        assert_eq!(found, [a, a, b]);
    }
    let all = collection(kind, namespace);
    let chosen = format!("{all}?{CHOSEN}");
    assert_eq!(names(&api.get(&chosen).await), [a, b]);

    let mut watch = api.watch(&all).await;
    let mark = |by: &str| json!({"metadata": {"labels": {"by": by}, "annotations": {"by": by}}});
    for (media_type, change) in [(MERGE, mark("merge")), (STRATEGIC, mark("strategic"))] {
        assert_contains(&api.patch(&first, media_type, &change).await, &change);
        assert_modified(&mut watch, &change).await;
    }
    let (mut object, change) = (api.get(&first).await, mark("update"));
    overlay(&mut object, &change);
    assert_contains(&api.put(&first, &object).await, &change);
    assert_modified(&mut watch, &change).await;

    api.delete(&first).await;
    assert!(is_deleted(api, kind, &first).await, "{first} was not deleted");
    assert!(!is_deleted(api, kind, &second).await, "{second} was deleted");
    // Namespaces have no `deletecollection`.
    if kind.kind != "Namespace" {
        api.delete(&chosen).await;
        assert!(is_deleted(api, kind, &second).await, "{second} was not deleted");
    }
    for path in spared {
        assert_contains(&api.get(&path).await, &json!({"metadata": {"deletionTimestamp": null}}));
    }
}

#[tokio::test]
async fn pages_count_the_remaining_items() {
    const TOTAL: usize = 400;
    const LIMIT: usize = 17;
    let api = Api::start().await;
    let all = collection(&kinds::POD_TEMPLATE, "default");
    let wanted: Vec<String> = (0..TOTAL).map(|index| format!("template-{index:03}")).collect();
    for name in &wanted {
        api.post(&all, &api.sample(&kinds::POD_TEMPLATE, "default", name)).await;
    }
    let whole = api.get(&format!("{all}?limit={}", TOTAL + 1)).await;
    assert_eq!(names(&whole), wanted);
    assert_contains(&whole["metadata"], &json!({"continue": null, "remainingItemCount": null}));

    let mut page = api.get(&format!("{all}?limit={LIMIT}")).await;
    let revision = page["metadata"]["resourceVersion"].clone();
    let mut remaining = TOTAL;
    for chunk in wanted.chunks(LIMIT) {
        assert_eq!(names(&page), chunk);
        remaining -= chunk.len();
        let count = (remaining > 0).then_some(remaining);
        let metadata = json!({"resourceVersion": revision, "remainingItemCount": count});
        assert_contains(&page["metadata"], &metadata);
        let token = page["metadata"]["continue"].as_str().map(str::to_owned);
        assert_eq!(token.is_some(), remaining > 0);
        if let Some(token) = token {
            page = api.get(&format!("{all}?limit={LIMIT}&continue={token}")).await;
        }
    }
}
