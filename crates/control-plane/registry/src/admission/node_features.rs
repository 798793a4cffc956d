//! Refuses a pod that names a node whose agent would ignore one of its annotations. For other pods,
//! the scheduler chooses a node that has the features.

use k8s_openapi::api::core::v1::Node;
use quorate_objects::{Kind, kinds, node_features, pod_extensions};
use serde_json::Value;

use crate::cache::Cache;
use crate::error::RegistryError;

/// Checks a new object.
///
/// # Errors
/// [`RegistryError::Forbidden`] if its node lacks a feature that it needs.
pub(crate) fn validate(cache: &Cache, kind: &Kind, object: &Value) -> Result<(), RegistryError> {
    if *kind != kinds::POD {
        return Ok(());
    }
    let Some(name) = object["spec"]["nodeName"].as_str() else { return Ok(()) };
    for (key, _) in object["metadata"]["annotations"].as_object().into_iter().flatten() {
        if let Some(feature) = pod_extensions::feature_of(key)
            && let Some(node) = cache.get(&kinds::NODE, "", name)
            && !node_features::supports(&*node.typed::<Node>()?, feature)
        {
            return Err(RegistryError::Forbidden(format!(
                "the agent of node {name} would ignore the annotation {key}; choose another node"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::WriteOptions;
    use crate::testing::fixture;

    #[tokio::test]
    async fn refuses_a_pod_for_a_node_without_its_feature() {
        let fixture = fixture().await;
        let (registry, options) = (&fixture.registry, WriteOptions::default());
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
        let node = registry.create(node, &options).await.unwrap();
        registry.cache().wait(node.revision, std::time::Duration::from_secs(20)).await.unwrap();
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "default",
                "annotations": {(quorate_objects::fencing::ANNOTATION): "true"}},
            "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]},
        });
        let refused = registry.create(pod, &options).await.unwrap_err().to_string();
        assert!(refused.contains("node n1 would ignore"), "{refused}");
    }
}
