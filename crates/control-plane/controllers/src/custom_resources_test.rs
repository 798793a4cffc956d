use quorate_objects::Kind;
use serde_json::{Value, json};

use super::*;
use crate::fake::Cluster;

fn definition(group: &str, plural: &str, kind: &str) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {
                    "type": "object", "x-kubernetes-preserve-unknown-fields": true,
                }},
            }],
        },
    })
}

fn is(cluster: &Cluster, name: &str, type_: &str, status: &str) -> bool {
    cluster.condition(&CUSTOM_RESOURCE_DEFINITION, name, type_)["status"] == status
}

#[tokio::test]
async fn conflicting_crd_waits_until_name_is_freed() {
    let cluster = Cluster::new(0).await;
    let leader = cluster.lead();
    let group = "names.example.com";
    cluster.create(definition(group, "boxes", "Box")).await;
    let (first, second) = ("boxes.names.example.com", "crates.names.example.com");
    cluster.until("established", |c| is(c, first, "Established", "True")).await;
    cluster.create(definition(group, "crates", "Box")).await;
    cluster.until("refused", |c| is(c, second, "NamesAccepted", "False")).await;
    let names = cluster.condition(&CUSTOM_RESOURCE_DEFINITION, second, "NamesAccepted");
    assert_eq!(names["message"], "\"Box\" is already in use");
    assert!(is(&cluster, second, "Established", "False"));

    // Deleting the CRD deletes its custom resources, and then frees its names.
    let kind = Kind::by_gvk("names.example.com/v1", "Box").unwrap();
    cluster.add(kind, "a", json!({"metadata": {"finalizers": ["example.com/wait"]}})).await;
    cluster.remove(&CUSTOM_RESOURCE_DEFINITION, first).await;
    let is_deleting = |a: Value| a["metadata"]["deletionTimestamp"].is_string();
    cluster
        .until("the object is being deleted", |c| c.get(kind, "a").is_some_and(is_deleting))
        .await;
    let exists = |c: &Cluster| c.get(&CUSTOM_RESOURCE_DEFINITION, first).is_some();
    assert!(exists(&cluster), "it waits for its object");
    cluster.change(kind, "a", |value| value["metadata"]["finalizers"] = json!([])).await;
    cluster.until("the definition is gone", |c| !exists(c)).await;
    cluster.until("accepted now", |c| is(c, second, "Established", "True")).await;
    leader.stop().await.unwrap();
}
