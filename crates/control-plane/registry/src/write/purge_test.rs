use quorate_store::Consistency;

use super::*;
use crate::testing::fixture;

#[tokio::test]
async fn namespace_deletion_removes_pods_first() {
    let f = fixture().await;
    let (registry, options) = (&f.registry, WriteOptions::default());
    for object in [
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "n"}}),
        json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "c", "namespace": "n"}}),
        json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "n", "finalizers": ["example.com/hold"]},
            "spec": {"containers": [{"name": "c", "image": "i"}]}}),
    ] {
        registry.create(object, &options).await.unwrap();
    }
    registry.delete(&kinds::NAMESPACE, "", "n", &DeleteOptions::default()).await.unwrap();
    let fresh = Consistency::Linearizable;

    assert!(!registry.purge_namespace("n", None).await.unwrap());
    let pod = registry.get(&kinds::POD, "n", "p", fresh).await.unwrap();
    assert!(pod.is_deleting());
    registry.get(&kinds::CONFIG_MAP, "n", "c", fresh).await.unwrap();
    let namespace = registry.get(&kinds::NAMESPACE, "", "n", fresh).await.unwrap();
    let conditions = namespace.value()["status"]["conditions"].as_array().cloned().unwrap();
    let statuses: Vec<_> = conditions.iter().map(|one| one["status"].as_str().unwrap()).collect();
    assert_eq!(statuses, ["False", "False", "False", "True", "True"]);
    assert_eq!(conditions[2]["type"], "NamespaceDeletionContentFailure");
    assert_eq!(
        conditions[3]["message"],
        "Some resources are remaining: pods. has 1 resource instances"
    );
    assert!(conditions[4]["message"].as_str().unwrap().contains("example.com/hold in 1"));

    assert!(!registry.purge_namespace("n", None).await.unwrap());
    let again = registry.get(&kinds::NAMESPACE, "", "n", fresh).await.unwrap();
    assert_eq!(again.revision, namespace.revision, "the same conditions are not written again");

    let mut free = pod.value();
    free["metadata"]["finalizers"] = json!([]);
    registry.update(free, &options).await.unwrap();
    registry.get(&kinds::POD, "n", "p", fresh).await.unwrap_err();
    assert!(registry.purge_namespace("n", None).await.unwrap());
    assert!(registry.get(&kinds::CONFIG_MAP, "n", "c", fresh).await.unwrap_err().is_not_found());
}
